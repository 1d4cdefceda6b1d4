package membership

import (
	"time"

	"saru/internal/deal"
)

// SetBucketGroups names the buckets that each stand for an address. As the master, this node divides
// every group evenly, and all groups together. No bucket may be in two groups.
func (c *Core) SetBucketGroups(now time.Duration, groups [][]int) {
	c.now = now
	m := &c.master
	if old := m.groups; len(old) > 0 {
		m.unusedBuckets = m.unusedBuckets.Union(deal.Groups(groups).Buckets().Minus(old.Buckets()))
	}
	m.groups = groups
}
