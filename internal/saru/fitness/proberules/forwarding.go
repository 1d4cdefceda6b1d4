package proberules

import "time"

const (
	// lossyLinkFailureDuration replaces minFailureDuration while the director loses packets to other hosts too.
	lossyLinkFailureDuration = 4 * minFailureDuration
	// minLostRounds keeps a single long timeout from deciding.
	minLostRounds = 2
	// forwardingRecoveryTime is for how long a master that has failed must pass every round.
	forwardingRecoveryTime = 10 * time.Second
	// forwardingTrialDelay is the time between two trials beside a master of release 0.6.0.
	forwardingTrialDelay = 30 * time.Second
)

// A RoundResult is what became of the probes that a director sent to the master in one round.
type RoundResult uint8

// The results.
const (
	// RoundUntested means that the round shows nothing about the master's forwarding.
	RoundUntested RoundResult = iota
	// RoundReturned means that at least one probe of each address family came back.
	RoundReturned
	RoundLost
)

// A ForwardingRound is one test of the master's forwarding.
type ForwardingRound struct {
	Master           string
	Result           RoundResult
	BeganAt, EndedAt time.Duration
	// LosesOwnPackets is as in Cluster.
	LosesOwnPackets bool
	// IsJoining means that the director may not have sent heartbeats yet. The master returns no stranger's probes.
	IsJoining bool
	// NeedsBuckets means that the master returns only probes of the director's buckets, as release 0.6.0 does.
	NeedsBuckets bool
}

// A ForwardingWatch decides from successive rounds whether the master passes packets on to a director.
// The zero value is ready.
type ForwardingWatch struct {
	master string
	// lostRounds counts the rounds in a row that were lost, of which the first began at firstLossAt.
	lostRounds              int
	firstLossAt, lastLossAt time.Duration
	isBroken                bool
	isOnTrial               bool
}

// Add takes the next round. Another master than before begins without blame.
func (w *ForwardingWatch) Add(r ForwardingRound) {
	if r.Master != w.master {
		*w = ForwardingWatch{master: r.Master}
	}
	switch r.Result {
	case RoundLost:
		w.addLoss(r)
	case RoundReturned:
		w.lostRounds = 0
		if r.NeedsBuckets || r.EndedAt-w.lastLossAt >= forwardingRecoveryTime {
			*w = ForwardingWatch{master: r.Master}
		}
	case RoundUntested:
		w.lostRounds = 0
		w.isOnTrial = w.isBroken && r.NeedsBuckets && r.EndedAt-w.lastLossAt >= forwardingTrialDelay
	}
}

func (w *ForwardingWatch) addLoss(r ForwardingRound) {
	if r.IsJoining {
		w.lostRounds = 1
		w.firstLossAt = r.EndedAt
		return
	}
	if w.lostRounds == 0 {
		w.firstLossAt = r.BeganAt
	}
	w.lostRounds++
	w.lastLossAt = r.EndedAt
	w.isOnTrial = false
	needed := minFailureDuration
	if r.LosesOwnPackets {
		needed = lossyLinkFailureDuration
	}
	if w.lostRounds >= minLostRounds && r.EndedAt-w.firstLossAt >= needed {
		w.isBroken = true
	}
}

// IsBroken reports whether the master is known not to forward.
func (w *ForwardingWatch) IsBroken() bool { return w.isBroken }

// IsDoubted reports whether the last round was lost, which does not yet make IsBroken true.
func (w *ForwardingWatch) IsDoubted() bool { return w.lostRounds > 0 && !w.isBroken }

// IsOnTrial reports whether the director needs a few buckets, to test a master that was broken.
func (w *ForwardingWatch) IsOnTrial() bool { return w.isOnTrial }
