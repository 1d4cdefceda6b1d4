package proberules

import "time"

// A budget is a token bucket for probes. It starts full.
type budget struct {
	// cost is the time in which one probe is earned.
	cost     time.Duration
	capacity int
	// fullAt is when the budget will be full again.
	fullAt time.Duration
}

// available returns how many probes may be sent.
func (b *budget) available(now time.Duration) int {
	return b.capacity - int((max(0, b.fullAt-now)+b.cost-1)/b.cost)
}

// spare returns how many probes may be sent without touching the reserved half.
func (b *budget) spare(now time.Duration) int { return b.available(now) - b.capacity/2 }

// availableAt returns when count probes may be sent.
func (b *budget) availableAt(count int) time.Duration {
	return b.fullAt - time.Duration(b.capacity-count)*b.cost
}

func (b *budget) spend(now time.Duration, count int) {
	b.fullAt = max(b.fullAt, now) + time.Duration(count)*b.cost
}
