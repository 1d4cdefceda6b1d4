package writer

import (
	"errors"
	"net"
	"net/netip"
	"testing"
)

// The same machines often serve a mark with only TCP, and a UDP service such as DNS.
func TestFwmarkServerIsNotDeletedForFlowsOfAnotherService(t *testing.T) {
	const keys = "mark=1; servers='10.1.0.1-2'"
	h, now := newModelHost(), epoch
	w, dns := New(h), healthyEntry(t, "listen='10.0.0.1:53'; protocol='udp'; servers='10.1.0.1-2'")
	h.flows[Flow{dns.ID, serverAt(1).Server.Addr()}] = true
	writeAndAudit(t, w, dns, &now)
	writeAndAudit(t, w, healthyEntry(t, keys), &now)
	want := entryInState(t, stateWithFailed(1), keys)
	writeAndAudit(t, w, want, &now)
	if have, _ := w.Service(want.ID); len(have.Servers) != 2 {
		t.Errorf("the failed server has lost its TCP connections: %+v", have.Servers)
	}
}

func TestFlowsNameTheirServiceAndServer(t *testing.T) {
	d, dns := newDirector(t), healthyEntry(t, "listen='10.0.0.1:53'; protocol='udp'; servers='10.1.0.1'")
	d.write(dns)
	var found map[Flow]bool
	d.inNamespace(func() error {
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
