package main

import (
	"testing"
	"time"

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
