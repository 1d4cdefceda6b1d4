package prober

import (
	"testing"

	"saru/internal/saru/fitness/proberules"
)

// Failures through a router count only if that router is this director's too.
func TestReportsCountOnlyForSameRouter(t *testing.T) {
	p := newProbePath("d1", 1, true, true)
	p.setRouter([6]byte{2, 1})
	for i, c := range []struct {
		routerID uint16
		view     proberules.View
		counts   bool
	}{
		{p.routerID, proberules.ViewSilent, true},
		{p.routerID + 1, proberules.ViewSilent, false},
		{0, proberules.ViewSilent, false},
	} {
		reports := map[string]proberules.Report{"d2": {RouterID: c.routerID, ViewByDirector: map[string]proberules.View{"d1": c.view}}}
		if p.dropReportsOnOtherRouters(reports); (len(reports) == 1) != c.counts {
			t.Errorf("report %d: %v is left", i, reports)
		}
	}
	p.isUsable = true
	if p.setRouter([6]byte{2, 2}); p.isUsable {
		t.Error("a new router counts before it has passed a probe on")
	}
}

// Nothing renews the evidence of a path that is not usable. Directors with the old router would go on
// excusing this one's failures by it.
func TestNewRouterEndsExcuseByClients(t *testing.T) {
	p := newProbePath("d1", 1, true, true)
	p.setRouter([6]byte{2, 1})
	p.isUsable = true
	p.clients.areServed = true
	p.setRouter([6]byte{2, 1})
	if !p.clients.areServed {
		t.Error("the clients' evidence was lost without a change of the router")
	}
	p.setRouter([6]byte{2, 2})
	if p.clients.areServed {
		t.Error("the clients of the old router still outrank the probes")
	}
}
