package nft_test

import (
	"testing"
	"time"
)

// A frame for the VIP to a director's own MAC reaches no other director. So that director
// serves it, counts it, and records its sender.
func TestFrameToOwnMACIsServedAndCounted(t *testing.T) {
	w := newNetwork(t, 2, testConfig(time.Minute))
	d := w.directors[1]
	mac := d.mac("eth0")
	w.client.run("ip neigh replace 10.9.0.100 lladdr " + mac + " dev eth0 nud permanent")
	ps := sourcePorts(20)
	for i, got := range w.awaitCopies(w.sendMany(ps, 64), 5*time.Second) {
		if got[0] != 0 || got[1] != 1 {
			t.Errorf("port %d: %v", ps[i], got)
		}
	}
	s, err := d.filter.Stats()
	if err != nil || s.Own < 20 || s.OwnSender.String() != w.client.mac("eth0") {
		t.Errorf("%+v, %v; sender should be %s", s, err, w.client.mac("eth0"))
	}
}

// A broadcast frame for the VIP reaches every director; none may take it.
func TestBroadcastFrameIsDropped(t *testing.T) {
	w := newNetwork(t, 2, testConfig(time.Minute))
	w.renewLeases(1)
	w.client.run("ip neigh replace 10.9.0.100 lladdr ff:ff:ff:ff:ff:ff dev eth0 nud permanent")
	check := func(when string) {
		t.Helper()
		for _, got := range w.awaitCopies(w.sendMany(sourcePorts(8), 64), 200*time.Millisecond) {
			if got[0]+got[1] != 0 {
				t.Errorf("%s: %v", when, got)
			}
		}
	}
	check("whole")
	for _, d := range w.directors {
		d.deleteIngress()
	}
	check("without the ingress chain")
}

// No director accepts a frame for the VIP to an unrelated MAC, which the switch floods. That
// holds for fragments, too.
func TestFrameToUnrelatedMACIsIgnored(t *testing.T) {
	w := newNetwork(t, 2, testConfig(time.Minute))
	w.renewLeases(1)
	w.client.run("ip neigh replace 10.9.0.100 lladdr 02:00:00:00:00:77 dev eth0 nud permanent")
	for _, size := range []int{64, 8000} {
		for _, got := range w.awaitCopies(w.sendMany(sourcePorts(8), size), 200*time.Millisecond) {
			if got[0]+got[1] != 0 {
				t.Errorf("%d bytes: %v", size, got)
			}
		}
	}
	for _, d := range w.directors {
		if s, err := d.filter.Stats(); err != nil || s.Accepted != 0 || s.Fragments != 0 || s.Own != 0 {
			t.Errorf("%+v, %v", s, err)
		}
	}
}
