package advertise

import (
	"testing"
	"time"
)

func TestRouteEndsWithSyncdOnlyIfAnotherDirectorHasOne(t *testing.T) {
	type second struct {
		syncd      SyncdState
		hasAnother bool
		want       Action
	}
	for name, tc := range map[string]struct {
		lastResort bool
		seconds    []second
	}{
		"a restart":         {true, []second{{SyncdStopping, true, Leave}, {SyncdStopping, true, Leave}, {SyncdStopping, true, Remove}, {SyncdSilent, true, Remove}, {SyncdUnsynced, true, Leave}, {SyncdSynced, true, Add}}},
		"a crash":           {true, []second{{SyncdSilent, true, Remove}, {SyncdSynced, true, Remove}}},
		"the last director": {true, []second{{SyncdSilent, false, Leave}, {SyncdSynced, false, Add}}},
		"anycast":           {false, []second{{SyncdSilent, true, Leave}, {SyncdSilent, true, Leave}, {SyncdSilent, true, Remove}}},
		"all crash":         {true, []second{{SyncdSilent, true, Remove}, {SyncdSilent, false, Add}, {SyncdSilent, false, Leave}, {SyncdSynced, true, Add}}},
		"all crash briefly": {true, []second{{SyncdSilent, true, Remove}, {SyncdUnsynced, false, Add}, {SyncdSynced, true, Add}}},
		"all restart":       {true, []second{{SyncdStopping, true, Leave}, {SyncdSilent, false, Leave}, {SyncdSilent, true, Leave}, {SyncdSynced, true, Add}}},
	} {
		var history SyncdHistory
		isPreferred := true
		for i, s := range tc.seconds {
			f := Facts{LastResort: tc.lastResort, Services: ServicesUsable, WasReady: true, HasPreferredRoute: isPreferred, Syncd: s.syncd}
			history.AddFacts(&f, at(float64(i)), 10*time.Second, s.hasAnother)
			d := Decide(f)
			if d.Preferred != s.want {
				t.Errorf("%s, second %d: %+v, want %v", name, i, d, s.want)
			}
			isPreferred = d.State == Ready
		}
	}
}
