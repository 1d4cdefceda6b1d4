package main

import (
	"fmt"
	"strings"
	"testing"
)

// The last director that serves clients does not hand them to one that is known to fail.
func TestNoDrainToAFailingDirector(t *testing.T) {
	t.Parallel()
	s := newGraySite(t, grayPlan{})
	bad, good := s.begin()
	deadServer.breaks(s, bad)
	s.until("the failing director is out", without(bad))
	out, err := good.saru("drain")
	if err == nil || !strings.Contains(fmt.Sprintf("%s %v", out, err), "no other director serves clients") {
		t.Errorf("saru drain: %q, %v", out, err)
	}
	st, err := good.status()
	s.must(err)
	if st.State == "draining" {
		t.Errorf("%s drains, and has %d buckets", good.name, st.Share.Buckets)
	}
}
