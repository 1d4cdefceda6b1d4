package prober

import (
	"context"

	"saru/internal/saru/probe"
)

// judgeOwner acts on the reports in mode single: see probe.Tenure.
func (c *Monitor) judgeOwner(ctx context.Context) error {
	if !c.acts.Load() {
		c.tenure = probe.Tenure{}
		return c.give(ctx, probe.Whole)
	}
	var ways []map[string]probe.Report
	for _, w := range c.ways {
		ways = append(ways, w.reports)
	}
	part, suspect := c.tenure.Update(c.now(), c.node, ways)
	if suspect {
		if err := c.cfg.PinOwner(ctx); err != nil {
			return err
		}
	}
	return c.give(ctx, part)
}
