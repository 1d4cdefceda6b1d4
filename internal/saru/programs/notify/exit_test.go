package notify

import (
	"testing"
	"time"
)

// timeUntilClaimEnds stops the share, and returns for how long the claim then holds the engine.
func (m *fakeHost) timeUntilClaimEnds() time.Duration {
	began := time.Now()
	close(m.stopping)
	m.events.Add(released)
	for claimed := true; claimed && time.Since(began) < time.Hour; time.Sleep(time.Second) {
		m.locked(func() { claimed = m.claimed })
	}
	return time.Since(began)
}

func TestExitWaitsForResourcesButNotForEver(t *testing.T) {
	for name, c := range map[string]struct {
		killedFor, least, most time.Duration
		fails                  string
	}{
		"a stop that succeeds":      {most: 3 * time.Second},
		"a stop that fails":         {fails: "app stop", most: 5 * time.Second},
		"a slow stop":               {killedFor: 90 * time.Second, least: 85 * time.Second, most: 95 * time.Second},
		"a stop that never returns": {killedFor: 24 * time.Hour, least: maxWaitAtExit, most: maxWaitAtExit + 5*time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, onlyResource("app"), func(m *fakeHost) {
				if m.fails = c.fails; c.killedFor > 0 {
					m.killStops(time.Now().Add(c.killedFor))
				}
				m.expect("app start", taken)
				if took := m.timeUntilClaimEnds(); took < c.least || took > c.most {
					t.Errorf("the claim ended after %v", took)
				}
			})
		})
	}
}
