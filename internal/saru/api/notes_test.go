package api

import (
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
