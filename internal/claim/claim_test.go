package claim

import (
	"math/rand/v2"
	"testing"
	"time"

	"saru/partition"
)

const (
	testBuckets = 2
	testLease   = 900 * time.Millisecond
	testWindow  = testLease / 3
	testStep    = 10 * time.Millisecond
)

// A testCluster has two directors without a vote, and three voters. The directors want, open and
// close buckets at random. Messages are lost and delayed, and voters restart.
type testCluster struct {
	*rand.Rand
	now       time.Duration
	directors [2]testDirector
	voters    [3]testVoter
	dueAt     map[time.Duration][]func()
}

type testDirector struct {
	*Holder
	id     Claimant
	wanted partition.Set
	// leaseEndsAt is when the kernel stops accepting.
	leaseEndsAt time.Duration
	isCutFrom   [3]bool
}

type testVoter struct {
	*Voter
	// newestSeq has the newest heartbeat of each director that this run has answered.
	newestSeq [2]uint64
}

type testMajority struct{}

func (testMajority) Count(r *Round) (Result, bool) {
	return CountMajority(r, []uint64{10, 11, 12}, 1), true
}

func (c *testCluster) restartVoter(v int) {
	c.voters[v] = testVoter{Voter: NewVoter(c.now, VoterConfig{testBuckets, testLease, testWindow, true})}
}

// send delivers a message after a delay that is mostly short.
func (c *testCluster) send(deliver func()) {
	at := c.now + testStep
	if c.IntN(4) == 0 {
		at += testStep * time.Duration(c.IntN(int(testWindow/testStep)))
	}
	c.dueAt[at] = append(c.dueAt[at], deliver)
}

func (c *testCluster) sendHeartbeat(i int) {
	d := &c.directors[i]
	open := d.Claimed(c.now)
	request := Request{From: d.id, Open: open, Wanted: d.wanted.Minus(open), Lease: testLease}
	seq := d.RecordHeartbeat(c.now, &Heartbeat{Open: open, Wanted: request.Wanted, Lease: testLease, Window: testWindow}).Seq()
	for v := range c.voters {
		if !d.isCutFrom[v] {
			c.send(func() { c.answer(v, i, seq, &request) })
		}
	}
}

func (c *testCluster) answer(v, director int, seq uint64, request *Request) {
	voter := &c.voters[v]
	if seq <= voter.newestSeq[director] {
		return
	}
	voter.newestSeq[director] = seq
	ack := Ack{From: 10 + uint64(v)}
	ack.Granted, ack.Refused = voter.Answer(c.now, request)
	c.send(func() {
		if r := c.directors[director].Find(seq); r != nil {
			r.AddAck(&ack)
		}
	})
}

// act asks for all buckets, granted or not.
func (c *testCluster) act(d *testDirector) {
	if d.HoldsBuckets() && d.MayHaveLostLease(c.now) {
		d.CloseAll()
	}
	d.CollectGrants(c.now, testMajority{})
	if next, ok := d.Apply(c.now, &Change{Gain: partition.FullSet(testBuckets)}); ok {
		d.RecordReadBack(c.now, &next)
	}
	d.FinishCloseAll()
	if d.Renew(c.now, testMajority{}) != nil {
		d.leaseEndsAt = c.now + testLease - testWindow
	}
}

func (c *testCluster) disturb() {
	d := &c.directors[c.IntN(len(c.directors))]
	switch c.IntN(200) {
	case 0:
		d.wanted = partition.SetOf(c.IntN(testBuckets), c.IntN(testBuckets))
	case 1:
		d.Close(partition.SetOf(c.IntN(testBuckets)))
	case 2, 3, 4, 5, 6, 7:
		d.isCutFrom[c.IntN(len(c.voters))] = c.IntN(5) < 2
	case 8, 9:
		c.restartVoter(c.IntN(len(c.voters)))
	}
}

// runTestCluster returns for how many steps each director accepted some bucket.
func runTestCluster(t *testing.T, seed uint64) (served [2]int) {
	c := &testCluster{Rand: rand.New(rand.NewPCG(seed, 1)), dueAt: map[time.Duration][]func(){}}
	for v := range c.voters {
		c.restartVoter(v)
	}
	for i := range c.directors {
		id := uint64(i + 1)
		c.directors[i] = testDirector{Holder: NewHolder(0, testBuckets, testLease), id: Claimant{id, id, id}, wanted: partition.FullSet(testBuckets)}
	}
	for ; c.now < time.Minute; c.now += testStep {
		for _, deliver := range c.dueAt[c.now] {
			deliver()
		}
		delete(c.dueAt, c.now)
		c.disturb()
		var accepted [2]partition.Set
		for i := range c.directors {
			d := &c.directors[i]
			if c.IntN(10) == 0 {
				c.sendHeartbeat(i)
			}
			c.act(d)
			if c.now < d.leaseEndsAt && d.HasOpen() {
				accepted[i] = d.Open()
				served[i]++
			}
		}
		if both := accepted[0].Intersect(accepted[1]); !both.Empty() {
			t.Fatalf("seed %d: after %v both directors accept %s", seed, c.now, both)
		}
	}
	return served
}

func TestMajorityNeverLetsTwoDirectorsAcceptOneBucket(t *testing.T) {
	var served [2]int
	for seed := range uint64(25) {
		for i, steps := range runTestCluster(t, seed) {
			served[i] += steps
		}
	}
	if min(served[0], served[1]) == 0 {
		t.Errorf("the directors accepted packets in %v steps", served)
	}
}

func TestRestartedVoterRenewsOnlyAfterOldGrantsHaveLapsed(t *testing.T) {
	request := &Request{From: Claimant{1, 1, 1}, Open: partition.SetOf(0), Wanted: partition.SetOf(1), Lease: testLease}
	for _, c := range []struct {
		age          time.Duration
		isInMajority bool
		want         partition.Set
	}{
		{testWindow, true, partition.Set{}},
		{testLease / 2, true, request.Open},
		{testLease / 2, false, partition.Set{}},
		{LeaseWait(testLease), true, request.Open},
		{LeaseWait(testLease) + 1, true, partition.SetOf(0, 1)},
	} {
		granted, refused := NewVoter(0, VoterConfig{testBuckets, testLease, testWindow, c.isInMajority}).Answer(c.age, request)
		if granted != c.want || !refused.Empty() {
			t.Errorf("after %v, majority: %t: granted %q and refused %q, want %q", c.age, c.isInMajority, granted, refused, c.want)
		}
	}
}

// Restarted voters rely on this, even if the caller has failed to close.
func TestHolderRenewsNothingAfterItsLeaseMayHaveEnded(t *testing.T) {
	h := NewHolder(0, testBuckets, testLease)
	all := partition.FullSet(testBuckets)
	grantAll := func(now time.Duration) {
		r := h.RecordHeartbeat(now, &Heartbeat{Open: h.Open(), Wanted: all.Minus(h.Open()), Lease: testLease, Window: testWindow})
		r.AddAck(&Ack{From: 10, Granted: all})
		r.AddAck(&Ack{From: 11, Granted: all})
	}
	grantAll(0)
	next, _ := h.Apply(0, &Change{Gain: h.CollectGrants(0, testMajority{})})
	h.RecordReadBack(0, &next)
	if h.Renew(0, testMajority{}) == nil {
		t.Fatal("a majority's grants renew no lease")
	}
	grantAll(testLease)
	if h.Renew(testLease, testMajority{}) != nil {
		t.Error("the lease was renewed after its end")
	}
}
