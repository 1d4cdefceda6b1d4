package api

import "testing"

// A client's packet may reach the owner's MAC while the filter is being set up.
func TestOwnMACIsNoStaleEntryInModeSingle(t *testing.T) {
	for mode, notes := range map[string]int{"flood": 1, "single": 0} {
		var st Status
		st.Share.VIPs, st.Share.Mode, st.Filter.PacketsToOwnMAC = []string{"10.9.0.100"}, mode, 1
		if got := st.packetLossLines(); len(got) != notes {
			t.Errorf("mode %s: %q", mode, got)
		}
	}
}
