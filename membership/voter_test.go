package membership

import (
	"slices"
	"testing"
	"time"

	"saru/partition"
)

// measurePromise returns for how long a voter refuses a holder's bucket to another director,
// counted from when it read the holder's last heartbeat.
func measurePromise() time.Duration {
	c := New(Config{
		Node: "w", Incarnation: 9, Host: 9, Cluster: "c", Share: 1, Witness: true, Lease: simLease, Interval: simInterval, Arm: simArm,
	}, 0)
	var now, read time.Duration
	var sent Echo
	tick := func() {
		now += simInterval
		c.Tick(now)
		for _, a := range c.Actions() {
			if hb, ok := a.Message.(*Heartbeat); ok {
				sent = Echo{c.id, 9, hb.N}
			}
		}
	}
	claim := func(name string, inc, n uint64, late time.Duration) (granted bool) {
		heard := sent
		// The heartbeat was delayed for this long, and the voter did not tick meanwhile.
		now += late
		c.Receive(now, &Heartbeat{
			Header: Header{1, ClusterID("c"), ID(name), inc}, N: n, Lease: simLease, Shape: 7, State: Ready, Words: 1,
			Open: partition.SetOf(3), Name: name, Heard: []Echo{heard},
		})
		for _, a := range c.Actions() {
			if ack, ok := a.Message.(*Ack); ok && ack.N == n && ack.To == ID(name) {
				granted = ack.Granted.Has(3)
			}
		}
		return granted
	}
	// Pass the time after the start in which the voter grants nothing.
	for range 10 {
		tick()
	}
	if !claim("holder", 1, 1, simInterval*9/10) {
		return 0
	}
	read = now
	for n := uint64(1); n < 100; n++ {
		tick()
		if claim("taker", 2, n, 0) {
			return now - read
		}
	}
	return now - read
}

// A promise outlasts the lease of a holder whose heartbeat was read late: it
// counts from the reading (V2).
func TestPromiseRunsFromWhenVoterReadsHeartbeat(t *testing.T) {
	if d := measurePromise(); d < LeaseWait(simLease) || d > LeaseWait(simLease)+2*simInterval {
		t.Errorf("a voter refuses for %v, want %v", d, LeaseWait(simLease))
	}
}

// runUntil lets time pass until f returns true, and fails the test after five seconds.
func (w *world) runUntil(t *testing.T, what string, f func() bool) {
	t.Helper()
	for end := w.now + 5*time.Second; !f(); w.run(w.now + time.Millisecond) {
		if w.now > end {
			t.Fatalf("not %s\n%s", what, w.dump())
		}
	}
}

// assignAllToSelf gives n an assignment by which it owns all buckets, and which no other node
// knows.
func (n *simNode) assignAllToSelf() {
	n.call(func(c *Core, now time.Duration) {
		a := *c.assignment.current
		a.Header.From, a.Epoch = 1, Epoch{a.Epoch.Term + 1, 1, c.cfg.Incarnation}
		i := slices.IndexFunc(a.Seats, func(s Seat) bool { return s.Node == c.id })
		a.Owner = slices.Repeat([]uint8{uint8(i)}, len(a.Owner))
		a.Hash = a.contentHash()
		c.Receive(now, &a)
	})
}

// grantIsConfirmedLate makes a world in which a holder's last heartbeat has an old echo of the
// voter. Its grant is confirmed as late as possible, while another director claims the
// same buckets. Random worlds do that too seldom.
func grantIsConfirmedLate(t *testing.T, seed uint64) *world {
	t.Helper()
	w := newWorld(seed, 2, faults{majority: true, witnesses: 1})
	w.after(0, w.monitor)
	w.settle(t, 5*time.Second)
	holder, taker, voter := w.nodes[0], w.nodes[1], w.nodes[2]
	w.setCut(holder, taker, true)
	w.settle(t, time.Second)
	taker.assignAllToSelf()
	sends := func(n *simNode) func() bool {
		last := n.core.holder.LastSeq()
		return func() bool { return n.core.holder.LastSeq() > last }
	}
	w.runUntil(t, "heard by the holder", sends(voter))
	w.run(w.now + time.Millisecond)
	w.lose = func(from, to *simNode, b []byte) bool {
		return from == voter && to == holder && Type(b[0]) == TypeHeartbeat
	}
	w.run(w.now + simInterval*18/10)
	w.runUntil(t, "claimed by the holder", sends(holder))
	holder.stalledUntil = w.now + simArm*88/100
	// The ack arrives, and waits in the holder's socket.
	w.run(w.now + 3*time.Millisecond)
	w.setCut(holder, voter, true)
	confirmed := holder.core.holder.Lease().Seq
	// With some clock rates the heartbeat is never confirmed.
	for end := w.now + simArm; holder.core.holder.Lease().Seq == confirmed && w.now < end; {
		w.run(w.now + time.Millisecond)
	}
	// The stall keeps the holder from closing its buckets itself.
	holder.stalledUntil = w.now + time.Second
	w.run(w.now + 2*time.Second)
	return w
}

// A node that repeated every report would keep a lease alive that no node has any more.
func TestReportedLeaseIsPassedOnUntilAllVotersAreHeard(t *testing.T) {
	w := settledWorld(t, 2, faults{majority: true, witnesses: 1, cuts: true})
	restarted, unheard, reporter := w.nodes[0], w.nodes[1], w.nodes[2]
	w.setCut(restarted, unheard, true)
	w.run(w.now + time.Second)
	reporter.core.peer(unheard.id()).longestLease = 30 * longerLeaseUnit
	restarted.kill()
	restarted.start()
	w.run(w.now + 3*time.Second)
	if got := restarted.core.outbox.lastHeartbeat.Longer; got != 30 {
		t.Errorf("behind the cut the node announces %d units, want 30", got)
	}
	w.setCut(restarted, unheard, false)
	w.run(w.now + time.Second)
	if got := restarted.core.outbox.lastHeartbeat.Longer; got != 0 {
		t.Errorf("the node has heard all voters, and still announces %d units", got)
	}
}

// A grant of the voter's earlier run may still count for another director within Config.Arm.
func TestRestartedVoterRenewsSoonButNotAtOnce(t *testing.T) {
	w := settledWorld(t, 2, faults{majority: true, witnesses: 1})
	holder, voter := w.nodes[0], w.nodes[2]
	// With a shorter lease the voter sends heartbeats sooner.
	voter.lease, voter.interval, voter.arm = simLease/10, simInterval/10, simArm/10
	voter.kill()
	voter.start()
	firstGrantAfter := never
	w.lose = func(from, to *simNode, b []byte) bool {
		m, _ := Decode(b)
		if ack, ok := m.(*Ack); ok && from == voter && to == holder && !ack.Granted.Empty() {
			firstGrantAfter = min(firstGrantAfter, w.now-voter.startedAt)
		}
		return false
	}
	w.settle(t, simLease)
	if firstGrantAfter < simArm || firstGrantAfter > simArm+2*simInterval {
		t.Errorf("the voter renews %v after its start, want soon after %v", firstGrantAfter, simArm)
	}
}
