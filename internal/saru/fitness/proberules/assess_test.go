package proberules

import "testing"

// A firewall may drop all ACK probes, and a director that has just started has sent none.
func TestDirectorThatHearsNoHostIsAtFaultWithoutAnsweredACKProbes(t *testing.T) {
	reports := map[string]Report{
		"d1": {ViewByDirector: map[string]View{"d2": ViewSilent}, LANReach: HearsNoLANHost},
		"d2": {ViewByDirector: map[string]View{"d1": ViewSilent}, LANReach: HearsLANHosts},
	}
	if d1, d2 := Assess("d1", reports), Assess("d2", reports); !d1.IsAtFault || d2.IsAtFault {
		t.Errorf("d1: %+v; d2: %+v; want only d1 at fault", d1, d2)
	}
}
