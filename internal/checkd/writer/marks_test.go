package writer

import (
	"errors"
	"net"
	"net/netip"
	"testing"
)

// The same machines often serve a mark with only TCP, and a UDP service such as DNS.
func TestFlowsOfAnotherServiceDoNotDeleteTheServerOfAMark(t *testing.T) {
	const keys = "mark=1; servers='10.1.0.1-2'"
	h, now := newModelHost(), epoch
	w, dns := New(h), entry(t, "listen='10.0.0.1:53'; protocol='udp'; servers='10.1.0.1-2'")
	h.flows[Flow{dns.ID, serverAt(1).Server.Addr()}] = true
	settle(t, w, dns, &now)
	settle(t, w, entry(t, keys), &now)
	want := entryIn(t, failing(1), keys)
	settle(t, w, want, &now)
	if have, _ := w.Service(want.ID); len(have.Servers) != 2 {
		t.Errorf("the failed server has lost its TCP connections: %+v", have.Servers)
	}
}

func TestFlowsNameTheirServiceAndServer(t *testing.T) {
	d, dns := newDirector(t), entry(t, "listen='10.0.0.1:53'; protocol='udp'; servers='10.1.0.1'")
	d.write(dns)
	var found map[Flow]bool
	d.do(func() error {
		conn, err := net.Dial("udp4", "10.0.0.1:53")
		if err != nil {
			return err
		}
		defer conn.Close()
		_, sendErr := conn.Write([]byte("?"))
		found, err = d.writer.host.Flows()
		return errors.Join(sendErr, err)
	})
	if want := (Flow{dns.ID, netip.MustParseAddr("10.1.0.1")}); len(found) != 1 || !found[want] {
		t.Errorf("got %v, want %v", found, want)
	}
}
