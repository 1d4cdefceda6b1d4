package writer

import (
	"net/netip"
	"testing"
	"time"

	"saru/health"
)

func TestDrainingAnIdleBackupDoesNotChangeTheHashTable(t *testing.T) {
	for _, scheduler := range []string{"sh", "mh"} {
		s := health.Service{Virtual: health.Virtual{ID: health.ServiceID{Protocol: "tcp", Addr: netip.MustParseAddrPort("10.0.0.1:80")}, Scheduler: scheduler}}
		for i, tier := range []uint16{0, 0, 1} {
			addr := netip.AddrPortFrom(serverAt(i+1).Server.Addr(), 80)
			s.Servers = append(s.Servers, health.Server{Real: health.Real{Addr: addr, Forward: health.DirectRouting, Weight: 1}, Quiesce: true, Tier: tier})
		}
		h, now := newModelHost(), time.Now()
		w := New(h)
		writeAndAudit(t, w, new(s.Entry(stateWithFailed(), now)), &now)
		want := h.hashInput()
		drained := stateWithFailed()
		drained.Drains[serverAt(3)] = true
		if writeAndAudit(t, w, new(s.Entry(drained, now)), &now); h.hashInput() != want {
			t.Errorf("%s: the drain changes %q to %q", scheduler, want, h.hashInput())
		}

		// Under mh a backup that was in use finishes its connections, drained or not.
		writeAndAudit(t, w, new(s.Entry(stateWithFailed(1, 2), now)), &now)
		_, err := w.Set(new(s.Entry(drained, now)), now)
		must(t, err)
		have, _ := w.Service(s.ID)
		if _, stays := have.Server(s.Servers[2].Addr); stays != (scheduler == "mh") || h.hashInput() != want {
			t.Errorf("%s: after its use the backup stays: %v; the hash has %q, want %q", scheduler, stays, h.hashInput(), want)
		}
	}
}
