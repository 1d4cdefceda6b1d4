package usersync_test

import (
	"net/netip"
	"os"
	"testing"
	"time"

	"saru/ipvs/usersync"
)

func TestOnePacketServiceReportsOnlyItsTemplate(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	s := newSite(t)
	must(t, command("ipvsadm", "-A", "-u", vip+":55", "-s", "rr", "-o", "-p", "4"))
	must(t, command("ipvsadm", "-a", "-u", vip+":55", "-r", serverIP+":5353", "-m"))
	r := listen(t)
	s.sendUDP(t, 5000, 55)
	first := r.await(t, "template", 0, 55, hasKind(usersync.KindNew))
	if !first.Template || first.Timeout != 4*time.Second || first.Dest.Addr().String() != serverIP {
		t.Errorf("template: %+v", first)
	}
	const packets = 200
	for range packets {
		s.sendUDP(t, 5000, 55)
	}
	if n := len(r.eventsOf(0, 55)); n > packets/4 {
		t.Errorf("%d events of the template for %d packets", n, packets)
	}
	// As long as datagrams come, the template is refreshed so that the peers keep it.
	last := monotonicNow()
	eventually(t, "reported again", func() bool {
		s.sendUDP(t, 5000, 55)
		events := r.eventsOf(0, 55)
		e := events[len(events)-1]
		return e.Kind == usersync.KindUpdate && e.Stamp > last && e.Cookie == first.Cookie
	})
	r.await(t, "expired", 0, 55, hasKind(usersync.KindExpired))
	if got := r.eventsOf(5000, 55); len(got) != 0 {
		t.Errorf("one-packet entries were reported: %+v", got)
	}
}

// A template that was never assured ends with its connection, in one call of the kernel. Its
// end is reported once.
func TestUnassuredTemplateExpiresOnceWithItsConnection(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	s := newSite(t)
	must(t, os.WriteFile("/proc/sys/net/ipv4/vs/expire_nodest_conn", []byte("1"), 0))
	must(t, command("ipvsadm", "-A", "-t", vip+":83", "-s", "rr", "-p", "90"))
	must(t, command("ipvsadm", "-a", "-t", vip+":83", "-r", absentIP+":8080", "-m"))
	r := listen(t)
	if _, err := s.dial(t, "tcp4", "83", 300*time.Millisecond); err == nil {
		t.Fatal("nobody answered")
	}
	r.await(t, "template", 0, 83, hasKind(usersync.KindNew))
	must(t, command("ipvsadm", "-d", "-t", vip+":83", "-r", absentIP+":8080"))
	r.await(t, "expired", 0, 83, hasKind(usersync.KindExpired))
	time.Sleep(50 * time.Millisecond)
	ends := 0
	for _, e := range r.eventsOf(0, 83) {
		if e.Kind == usersync.KindExpired {
			ends++
		}
	}
	if ends != 1 {
		t.Errorf("the template's end was reported %d times", ends)
	}
	must(t, dialModule(t).Dump(usersync.Filter{Virtual: netip.MustParseAddrPort(vip + ":83")}, func(e *usersync.Record) error {
		t.Errorf("still there: %+v", e)
		return nil
	}))
}
