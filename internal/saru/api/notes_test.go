package api

import (
	"strings"
	"testing"
)

// A client's packet may reach the owner's MAC while the filter is being set up.
func TestOwnMACIsNoStaleEntryInModeSingle(t *testing.T) {
	for mode, notes := range map[string]int{"flood": 1, "single": 0} {
		var st Status
		st.Share.VIPs, st.Share.Mode = []string{"10.9.0.100"}, mode
		st.Filter = FilterStatus{PacketsToOwnMAC: 1, LastSenderToOwnMAC: "02:00:00:00:00:07"}
		if got := st.packetLossLines(); len(got) != notes {
			t.Errorf("mode %s: %q", mode, got)
		}
	}
}

// The filter forgets the sender after an hour without such a packet, while the count stays.
func TestNoteOnStaleEntryEndsWithItsSender(t *testing.T) {
	var st Status
	st.Share.VIPs, st.Share.Mode = []string{"10.9.0.100"}, "flood"
	st.Filter.PacketsToOwnMAC = 3
	if got := st.packetLossLines(); len(got) > 0 {
		t.Errorf("the status blames a host that it cannot name: %q", got)
	}
}

func TestStatusMentionsModeSpreadWhileIPVSForwards(t *testing.T) {
	for name, c := range map[string]struct {
		modeInUse, target string
		bucketsOfOther    int
		isMentioned       bool
	}{
		"forwarding":    {"forward", "ipvs", 1, true},
		"flooding":      {"flood", "ipvs", 1, false},
		"proxy":         {"forward", "local", 1, false},
		"lone director": {"forward", "ipvs", 0, false},
	} {
		var st Status
		st.Share = ShareStatus{VIPs: []string{"10.9.0.100"}, Mode: "auto", ModeInUse: c.modeInUse, TrafficTarget: c.target}
		st.Members = []MemberStatus{{Name: "d1", OpenBuckets: 1}, {Name: "d2", OpenBuckets: c.bucketsOfOther}}
		var out strings.Builder
		if err := st.Print(&out); err != nil || strings.Contains(out.String(), "mode spread") != c.isMentioned {
			t.Errorf("%s: %v\n%s", name, err, &out)
		}
	}
}
