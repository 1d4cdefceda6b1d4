package checkd

import (
	"sync"

	"saru/health"
	"saru/health/checker"
	"saru/internal/checkd/api"
)

// results keeps the last results of each probe, for "checkd explain".
type results struct {
	mu       sync.Mutex
	probes   map[health.TargetCheckID]*history // nil for a probe that never ran here
	outcomes [checker.Failed + 1]uint64
}

type history struct {
	ring  [10]api.Result
	added int
}

// keep forgets all other probes.
func (r *results) keep(probes []*health.TargetCheck) {
	r.mu.Lock()
	defer r.mu.Unlock()
	kept := make(map[health.TargetCheckID]*history, len(probes))
	for _, p := range probes {
		kept[p.ID] = r.probes[p.ID]
	}
	r.probes = kept
}

func (r *results) add(result *checker.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.outcomes[result.Outcome]++
	h, configured := r.probes[result.Probe.ID]
	if !configured {
		return
	}
	if h == nil {
		h = new(history)
		r.probes[result.Probe.ID] = h
	}
	h.ring[h.added%len(h.ring)] = api.Result{Time: result.Start, Seconds: result.Duration.Seconds(), Error: result.Cause}
	h.added++
}

func (r *results) of(id health.TargetCheckID) (last []api.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if h := r.probes[id]; h != nil {
		for i := max(h.added-len(h.ring), 0); i < h.added; i++ {
			last = append(last, h.ring[i%len(h.ring)])
		}
	}
	return last
}

func (r *results) count(c *api.Counters) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c.Passed, c.Failed, c.Inconclusive = r.outcomes[checker.Passed], r.outcomes[checker.Failed], r.outcomes[checker.Inconclusive]
}
