package changes

import "slices"

// dropTrials removes the trials of a director that fails probes. In each, it is ready for some
// seconds with a few buckets. That is no recovery, and its end is no new failure. The trial that
// succeeds stays, as the recovery.
func (c Cluster) dropTrials(groups []group) []group {
	isTrial := map[*observation]bool{}
	return slices.DeleteFunc(groups, func(g group) bool {
		if g.cause() == causeDegraded {
			return slices.ContainsFunc(g, func(o *observation) bool { return isTrial[o.previous] })
		}
		if g.cause() != causeRecovered || !c.isUnprovenRecovery(g) {
			return false
		}
		for _, o := range g {
			isTrial[o] = true
		}
		return true
	})
}

// isUnprovenRecovery reports whether a director has got some clients while its probes still
// fail. In mode single it gets all or none, which is no trial.
func (c Cluster) isUnprovenRecovery(g group) bool {
	if slices.ContainsFunc(g, func(o *observation) bool { return o.isProven }) || !slices.ContainsFunc(g, func(o *observation) bool { return o.failsProbes }) {
		return false
	}
	for id, t := range g.sumMoves() {
		if t.buckets < c.findShare(id).TotalBuckets {
			return true
		}
	}
	return false
}
