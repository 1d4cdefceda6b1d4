package filechange

import "testing"

// Each director pings its own router. The peer also lists a host that has been switched off.
func TestLossOfTheOnlyPingNodeIsNotExplainedByTheList(t *testing.T) {
	var own, peer Pings
	own.Record(PingResult{ListID: 1, Listed: 1, Reached: 1})
	peer.Record(PingResult{ListID: 2, Listed: 2, Reached: 1})
	own.Record(PingResult{ListID: 1, Listed: 1, Reached: 0})
	if own.IsExplainedByList(peer.Report()) {
		t.Error("a director that has lost its only ping node counts as fit, beside one that reaches its router")
	}
}
