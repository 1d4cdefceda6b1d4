package main

import (
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/need"
)

// A director that still receives on the clients' LAN, and cannot send there, gets no answer to
// its probes. That must count against itself, and not against the other one of two.
func TestDirectorThatCannotSendIsTheOneThatGivesWay(t *testing.T) {
	need.Long(t)
	for _, mode := range []string{"single", "flood"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			s := newSplitSite(t, splitSiteOptions{mode: mode, directors: 2})
			healthy, mute := s.nodes[0], s.nodes[1]
			s.start()
			s.eventually("all clients are served", s.findUnservedClient)
			s.eventually("the probes through d1 are answered", func() string {
				if c := mute.clientsOf(healthy.name); c.Result != "answered" {
					return c.Result
				}
				return ""
			})
			s.dropAtSwitch("ingress", "", mute)
			s.eventually("all clients are served after the failure", s.findUnservedClient)
			for end := time.Now().Add(12 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
				if st, err := healthy.status(); err == nil && st.Share.OpenBuckets == 0 {
					t.Fatalf("%s has lost its share", healthy.name)
				}
			}
			s.eventually("all clients are still served", s.findUnservedClient)
		})
	}
}

// With a network of their own the directors stay in touch. The standby's lost probes must not make
// the owner seem to fail, and its fault must show.
func TestStandbyWithOneWayLinkIsBlamedBesideClusterNetwork(t *testing.T) {
	need.Long(t)
	for name, hook := range map[string]string{"deaf": "egress", "mute": "ingress"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSplitSite(t, splitSiteOptions{mode: "single", directors: 2})
			owner, standby := s.nodes[0], s.nodes[1]
			for _, n := range s.nodes {
				s.run(n.ns, "ip route add default via 10.9.0.1")
			}
			s.start()
			owner.await(isHealthy)
			time.Sleep(3 * time.Second)
			s.dropAtSwitch(hook, "", standby)
			owner.await(hasLevel(verdict.Degraded))
			for end := time.Now().Add(12 * time.Second); time.Now().Before(end); time.Sleep(pace.pollInterval) {
				st, err := owner.status()
				s.must(err)
				if st.Verdict.Level != verdict.Degraded || st.Share.OpenBuckets == 0 {
					t.Fatalf("the owner has %d buckets, and says %+v", st.Share.OpenBuckets, st.Verdict)
				}
			}
		})
	}
}
