package released

import (
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"saru/test/testnet"
)

// CheckAnswersPing fails t unless the member that open returns answers the recorded ping of
// gossip in a list. An answer needs the release's label, key and encoding. The member is
// opened in a namespace that has the two addresses of the recording.
func CheckAnswersPing(t *testing.T, list string, from, to netip.AddrPort, open func() (io.Closer, error)) {
	t.Helper()
	ping, ns := Datagrams(t, list)[0], testnet.NewNamespace(t)
	testnet.LinkUp(t, testnet.Handle(t, ns), "lo", from.Addr().String()+"/32", to.Addr().String()+"/32")
	err := testnet.Within(ns, func() error {
		member, err := open()
		if err != nil {
			return err
		}
		defer member.Close()
		conn, err := net.DialUDP("udp4", net.UDPAddrFromAddrPort(from), net.UDPAddrFromAddrPort(to))
		if err != nil {
			return err
		}
		defer conn.Close()
		if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
			return err
		}
		if _, err := conn.Write(ping); err != nil {
			return err
		}
		_, err = conn.Read(make([]byte, 1500))
		return err
	})
	if err != nil {
		t.Errorf("the ping in %s/%s gets no answer: %v", listDir, list, err)
	}
}
