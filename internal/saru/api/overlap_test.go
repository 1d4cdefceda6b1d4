package api

import (
	"strings"
	"testing"

	"saru/membership"
	"saru/partition"
)

// Buckets that are open on two directors are not reported as a moving share, nor as healthy.
func TestOverlapInStatusAndHealth(t *testing.T) {
	if o := OverlapOf(membership.Overlap{}); o != nil {
		t.Errorf("no overlap is shown as %+v", o)
	}
	st := healthyStatus()
	st.Members[1].Buckets = 256
	st.Overlap = OverlapOf(membership.Overlap{Buckets: partition.FullSet(128), Directors: []string{"d1", "d2"}})
	st.Shares = []ShareSummary{st.ShareSummary()}
	if got, want := st.summary(), "128 of 256 buckets have MORE THAN ONE ACCEPTOR"; !strings.HasPrefix(got, want) {
		t.Errorf("status begins with %q, want %q", got, want)
	}
	if h := st.Health(); h.Level != Degraded || !strings.Contains(h.Why, "open on more than one of d1, d2") {
		t.Errorf("health is %q", h.Line())
	}
}
