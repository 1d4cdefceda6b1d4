package verdict

import (
	"slices"
	"strings"
)

// This file words how many clients fail. The summary has only the first problem's effect, so that
// must not name a small part while more clients fail.

// failsThroughAll reports whether probes fail through all directors that serve. One that failed first
// stays blamed until it passes a trial, so its few answered clients hide no outage of the others.
func failsThroughAll(serving []Member) bool {
	isAnyWorking := slices.ContainsFunc(serving, func(m Member) bool { return !m.Probes.IsUnanswered && !m.Probes.IsAtFault })
	return !isAnyWorking && slices.ContainsFunc(serving, isUnblamed)
}

func isUnblamed(m Member) bool { return !m.Probes.IsAtFault }

// describeLossThroughBlamed returns the joint effect of the directors that have clients and are at fault.
func (s *Share) describeLossThroughBlamed(serving []Member, totalBuckets int) string {
	var names []string
	buckets := 0
	mayOthersFail := false
	for _, m := range serving {
		switch {
		case m.Probes.IsAtFault && !s.mayHaveRecovered(&m):
			names = append(names, m.Name)
			buckets += m.OpenBuckets
		case !m.Probes.IsAnswered:
			mayOthersFail = true
		}
	}
	loss := describeLoss(buckets, totalBuckets, mayOthersFail)
	if s.DealsAddresses {
		loss = effectNoClientServed
	}
	return loss + " through " + strings.Join(names, ", ")
}

// describeUnassignedLoss returns the effect of buckets that have no director.
func describeUnassignedLoss(serving []Member, buckets, totalBuckets int) string {
	doOthersFail := slices.ContainsFunc(serving, func(m Member) bool { return m.Probes.IsAtFault || m.Probes.IsUnanswered })
	return describeLoss(buckets, totalBuckets, doOthersFail)
}

func describeLoss(buckets, totalBuckets int, isLowerBound bool) string {
	text := formatClientsPart(buckets, totalBuckets) + " get nothing"
	if isLowerBound && buckets < totalBuckets {
		return "at least " + text
	}
	return text
}
