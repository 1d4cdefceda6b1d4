package membership

import (
	"time"

	"saru/partition"
)

// A BucketInfo is a Core's view of one bucket.
type BucketInfo struct {
	Epoch Epoch    // of the assignment
	Owner string   // by the assignment, or ""
	Open  []string // directors that accept new flows: one, or none while the bucket moves
	Rest  []string // directors that serve all established flows: two while the bucket moves
}

// Bucket returns the Core's view of bucket b at time now. Buckets count from 0.
func (c *Core) Bucket(now time.Duration, b int) BucketInfo {
	c.now = now
	var info BucketInfo
	info.Epoch, _ = c.epoch()
	if c.plan.current != nil && b < len(c.plan.current.Owner) {
		if i := int(c.plan.current.Owner[b]); i < len(c.plan.current.Seats) {
			info.Owner = c.nameOf(c.plan.current.Seats[i].Node)
		}
	}
	if c.kernel.open.Has(b) {
		info.Open = append(info.Open, c.cfg.Node)
	}
	if c.kernel.rest.Has(b) {
		info.Rest = append(info.Rest, c.cfg.Node)
	}
	for _, p := range c.peers {
		if !p.heard || !p.known {
			continue
		}
		if p.hb.Open.Has(b) {
			info.Open = append(info.Open, c.nameOf(p.id))
		}
		if p.hb.Rest.Has(b) {
			info.Rest = append(info.Rest, c.nameOf(p.id))
		}
	}
	return info
}

// A Holding lists the buckets that a director serves, by its own account.
type Holding struct {
	Name string
	Open partition.Set // buckets in which it may accept new flows
	Rest partition.Set // buckets in which it serves established flows
}

// AppendHoldings appends this node's Holding, and then that of each heard director.
func (c *Core) AppendHoldings(all []Holding) []Holding {
	all = append(all, Holding{c.cfg.Node, c.kernel.open, c.kernel.rest})
	for _, p := range c.peers {
		if p.director() && p.known {
			all = append(all, Holding{p.hb.Name, p.hb.Open, p.hb.Rest})
		}
	}
	return all
}
