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
	// histories has an entry for each configured check. The entry is nil until the check has
	// run here.
	histories map[health.TargetCheckID]*resultHistory
	outcomes  [checker.Failed + 1]uint64
}

type resultHistory struct {
	ring  [10]api.Result
	added int
}

// retainOnly forgets the results of all checks but the given ones.
func (r *resultLog) retainOnly(checks []*health.TargetCheck) {
	r.mu.Lock()
	defer r.mu.Unlock()
	kept := make(map[health.TargetCheckID]*resultHistory, len(checks))
	for _, p := range checks {
		kept[p.ID] = r.histories[p.ID]
	}
	r.histories = kept
}

func (r *resultLog) add(result *checker.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.outcomes[result.Outcome]++
	h, configured := r.histories[result.Probe.ID]
	if !configured {
		return
	}
	if h == nil {
		h = new(resultHistory)
		r.histories[result.Probe.ID] = h
	}
	h.ring[h.added%len(h.ring)] = api.Result{Time: result.Start, Seconds: result.Duration.Seconds(), Error: result.Cause}
	h.added++
}

func (r *resultLog) lastResults(id health.TargetCheckID) (last []api.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if h := r.histories[id]; h != nil {
		for i := max(h.added-len(h.ring), 0); i < h.added; i++ {
			last = append(last, h.ring[i%len(h.ring)])
		}
	}
	return last
}

func (r *resultLog) fillCounters(c *api.Counters) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c.Passed, c.Failed, c.Inconclusive = r.outcomes[checker.Passed], r.outcomes[checker.Failed], r.outcomes[checker.Inconclusive]
}
