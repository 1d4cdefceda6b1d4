package checkd

import (
	"sync"

	"saru/health"
	"saru/health/checker"
	"saru/internal/checkd/api"
)

// A resultLog keeps the last results of each check, for "checkd explain".
type resultLog struct {
	mu sync.Mutex
	// historyByCheck has an entry for each configured check. The entry is nil until the check has
	// run here.
	historyByCheck    map[health.TargetCheckID]*resultHistory
	runCountByOutcome [checker.Failed + 1]uint64
}

type resultHistory struct {
	ring       [10]api.CheckResult
	totalAdded int
}

// retainOnly forgets the results of all checks but the given ones.
func (r *resultLog) retainOnly(checks []*health.TargetCheck) {
	r.mu.Lock()
	defer r.mu.Unlock()
	kept := make(map[health.TargetCheckID]*resultHistory, len(checks))
	for _, p := range checks {
		kept[p.ID] = r.historyByCheck[p.ID]
	}
	r.historyByCheck = kept
}

func (r *resultLog) add(result *checker.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.runCountByOutcome[result.Outcome]++
	h, configured := r.historyByCheck[result.Probe.ID]
	if !configured {
		return
	}
	if h == nil {
		h = new(resultHistory)
		r.historyByCheck[result.Probe.ID] = h
	}
	h.ring[h.totalAdded%len(h.ring)] = api.CheckResult{Time: result.Start, DurationSeconds: result.Duration.Seconds(), Error: result.Cause}
	h.totalAdded++
}

func (r *resultLog) lastResults(id health.TargetCheckID) (last []api.CheckResult) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if h := r.historyByCheck[id]; h != nil {
		for i := max(h.totalAdded-len(h.ring), 0); i < h.totalAdded; i++ {
			last = append(last, h.ring[i%len(h.ring)])
		}
	}
	return last
}

func (r *resultLog) fillCounters(c *api.Counters) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c.ChecksPassed = r.runCountByOutcome[checker.Passed]
	c.ChecksFailed = r.runCountByOutcome[checker.Failed]
	c.ChecksInconclusive = r.runCountByOutcome[checker.Inconclusive]
}
