package main

import (
	"testing"
	"time"

	"saru/test/need"
)

// The router answers each director twice a second, which is enough for the routine checks.
func TestStandbysDeathBesideRateLimitingRouterCostsNothing(t *testing.T) {
	need.Native(t)
	need.Long(t)
	s := newBadLinkSite(t, "single", "10.9.0.254")
	s.run(s.neighbour, "nft add table arp slow ; add chain arp slow in { type filter hook input priority 0 ; } ; "+
		"add rule arp slow in arp saddr ip "+s.nodes[0].addr+" limit rate over 2/second burst 1 packets drop")
	// The router is the only known host, as where all clients are behind it.
	s.nodes[0].start()
	s.awaitBuckets("d1 serves", s.sharedBy(1))
	s.nodes[1].start()
	s.awaitSettledPair()
	time.Sleep(3 * time.Second)
	// Where the death falls between two routine checks decides the result.
	for range 4 {
		s.nodes[1].kill()
		s.watchOwnerNotFenced(s.nodes[0], 2*time.Second)
		s.nodes[1].start()
		s.awaitSettledPair()
		time.Sleep(2 * time.Second)
	}
}

func (s *badLinkSite) watchOwnerNotFenced(n *node, d time.Duration) {
	s.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		st, err := n.status()
		s.must(err)
		if st.Share.OpenBuckets < 256 {
			s.Fatalf("%s has no fault, but has %d buckets, and is %s: %s", n.name, st.Share.OpenBuckets, st.State, st.StateReason)
		}
	}
}

// The operator replugs the cable of a deaf standby, which does not cure it.
func TestRepluggedDeafStandbyCostsNothing(t *testing.T) {
	need.Native(t)
	need.Long(t)
	s := newBadLinkSite(t, "single", "10.9.0.254")
	owner, standby := s.nodes[0], s.nodes[1]
	defer s.start()()
	s.breakLink(standby, "deaf")
	s.watchOwnerNotFenced(owner, 2*time.Second)
	s.run(s.switchNS, "ip link set "+standby.name+" down")
	s.watchOwnerNotFenced(owner, 2*time.Second)
	s.run(s.switchNS, "ip link set "+standby.name+" up")
	time.Sleep(5 * time.Second)
	s.watchOwnerNotFenced(owner, time.Second)
	st, err := standby.status()
	s.must(err)
	if st.Share.OpenBuckets > 0 {
		t.Errorf("the deaf standby has %d buckets", st.Share.OpenBuckets)
	}
}

// The switch forwards nothing for a second, and no carrier is lost.
func TestPauseOfWholeLANMovesNoShare(t *testing.T) {
	need.Native(t)
	need.Long(t)
	s := newBadLinkSite(t, "single", "10.9.0.254")
	defer s.start()()
	for round := range 4 {
		s.run(s.switchNS, "nft add table bridge pause ; add chain bridge pause frames { type filter hook forward priority 0 ; policy drop ; }")
		time.Sleep(time.Second)
		s.run(s.switchNS, "nft delete table bridge pause")
		time.Sleep(2 * time.Second)
		s.awaitSettledPair()
		time.Sleep(3 * time.Second)
		st, err := s.nodes[0].status()
		s.must(err)
		if st.Share.OpenBuckets != 256 {
			t.Fatalf("after pause %d the former owner has %d buckets", round+1, st.Share.OpenBuckets)
		}
	}
}
