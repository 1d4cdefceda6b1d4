package sarulab

import (
	"math/rand/v2"
	"syscall"
	"time"
)

// TimerSlack is by how much a kernel timer may be late: 6 jiffies at 250 Hz.
const TimerSlack = 24 * time.Millisecond

// A Victim is a director that a test makes fail, with a capture of its heartbeats.
type Victim struct {
	*Node
	Capture *Capture
	// AgeAt returns the age of the grant under which a packet was accepted at the given time.
	AgeAt  func(time.Time) time.Duration
	clocks *clockStalls
	// FailureStart is when the current failure began.
	FailureStart time.Time
	// OldestGrant is the greatest result of AgeAt so far.
	OldestGrant time.Duration
	// WorstOverrun is the longest overrun of a lease that a stall of the clocks has excused.
	WorstOverrun time.Duration
}

func (n *Node) AsVictim() *Victim {
	c := n.StartCapture()
	v := &Victim{Node: n, Capture: c, AgeAt: c.grantAge, clocks: n.watchClocks()}
	// Every lease that is valid after this pause was granted while the capture ran.
	time.Sleep(2 * Pace.Lease)
	return v
}

// BeginFailure marks the start of one failure.
func (v *Victim) BeginFailure() {
	v.FailureStart = time.Now()
	v.Capture.forgetBefore(v.FailureStart.Add(-2 * Pace.Lease))
}

// CheckLeaseBound checks that v had a valid lease for every datagram that it has accepted
// since BeginFailure.
func (v *Victim) CheckLeaseBound(what string) {
	v.Helper()
	late := 0
	arrivals := v.Ledger.ArrivedAt(v.Name, v.FailureStart)
	v.Capture.CatchUp()
	for _, t := range arrivals {
		age := v.AgeAt(t)
		v.OldestGrant = max(v.OldestGrant, age)
		if !v.isLeaseOverdue(t, age) {
			continue
		}
		if late++; late <= 5 {
			v.Errorf("%s: %s accepted a datagram at %s, when the newest heartbeat granted to it was sent %v before; the clocks had stood still for %v",
				what, v.Name, FormatSeconds(t), age, v.clocks.stallAt(t))
		}
	}
	if late > 0 {
		v.Errorf("%s: so it did with %d datagrams in all; the capture missed %d frames", what, late, v.Capture.missedFrames())
	}
}

// isLeaseOverdue reports whether every lease must have ended at t, given the age of the newest
// grant. It allows for the stalls of an emulated machine's clocks.
func (v *Victim) isLeaseOverdue(t time.Time, age time.Duration) bool {
	over := age - Pace.Lease - TimerSlack
	if over <= 0 || !Emulated {
		return over > 0
	}
	stood := v.clocks.stallAt(t)
	if over <= stood {
		v.WorstOverrun = max(v.WorstOverrun, over)
	}
	return over > stood
}

// randomDuration returns a duration below most. Waiting for it lets a failure hit any moment
// of the daemon's work.
func randomDuration(most time.Duration) time.Duration { return time.Duration(rand.Int64N(int64(most))) }

// CheckFailure makes v fail at a random moment, and checks the lease bound until all directors
// share again.
func (v *Victim) CheckFailure(what string, happen func()) {
	v.Helper()
	v.BeginFailure()
	time.Sleep(randomDuration(Pace.Lease / 3))
	happen()
	time.Sleep(2 * Pace.Lease)
	v.AwaitBuckets("all share again after "+what, v.SharedBy(len(v.Nodes)))
	v.CheckFailoverGap(what, v.FailureStart)
	v.CheckLeaseBound(what)
}

// RestartCleanly stops v by SIGTERM and starts it again. It does not look for leftovers: while
// a test reloads nftables in a loop, nft would wait for minutes to read an unchanged ruleset.
func (v *Victim) RestartCleanly() {
	v.Helper()
	v.Signal(syscall.SIGTERM)
	if code := v.Wait(); code != 0 {
		v.Errorf("exit status %d after SIGTERM", code)
	}
	v.Start()
	v.AwaitBuckets("all share after a restart", v.SharedBy(len(v.Nodes)))
}
