package membership

import (
	"fmt"
	"testing"
	"time"

	"saru/partition"
)

// A corePair is two Cores that talk to each other in the wire format, without delays or
// faults.
type corePair struct {
	cores [2]*Core
	dec   [2]Decoder
	now   time.Duration
	queue [64][]byte
	to    [64]int
	n     int
	// openAtAnnounce lists how many buckets each Core had open at each of its actions
	// AnnounceHalfOpen.
	openAtAnnounce [2][]int
}

func newCorePair(buckets int) *corePair {
	p := &corePair{}
	for i := range p.cores {
		p.cores[i] = New(Config{
			Node: string(rune('a' + i)), Incarnation: uint64(i) + 1, Host: uint64(i) + 1, Cluster: "c", Share: 1, Shape: 7, Buckets: buckets,
			Lease: simLease, Interval: simInterval, Arm: simArm, Settle: 10 * time.Millisecond, Weight: 100, Frames: true,
		}, 0)
		p.cores[i].SetGate(0, true, true)
	}
	return p
}

func (p *corePair) performActions(i int) {
	for _, a := range p.cores[i].Actions() {
		switch a.Kind {
		case Send:
			p.queue[p.n], p.to[p.n] = a.Message.Append(p.queue[p.n][:0]), 1-i
			p.n++
		case Apply:
			p.cores[i].Applied(p.now, a.Open, a.Rest, true)
			p.performActions(i)
			return
		case AnnounceHalfOpen:
			p.openAtAnnounce[i] = append(p.openAtAnnounce[i], new(p.cores[i].holder.ReadBack().Open).Len())
		case Barrier:
			p.cores[i].BarrierDone(p.now, a.N)
			p.performActions(i)
			return
		}
	}
}

func (p *corePair) runInterval() {
	p.now += simInterval
	for i := range p.cores {
		p.cores[i].Tick(p.now)
		p.performActions(i)
		for k := 0; k < p.n; k++ {
			m, err := p.dec[p.to[k]].Decode(p.queue[k])
			if err != nil {
				panic(err)
			}
			c := p.cores[p.to[k]]
			c.NoteFrame(p.now, m)
			c.Receive(p.now, m)
			p.performActions(p.to[k])
		}
		p.n = 0
	}
}

// The path of a heartbeat, from the tick to the confirmed lease, must not allocate. The
// garbage collector could otherwise delay it.
func TestHeartbeatsDoNotAllocate(t *testing.T) {
	for _, buckets := range []int{2, 256, MaxBuckets} {
		heartbeatsDoNotAllocate(t, buckets)
	}
}

func heartbeatsDoNotAllocate(t *testing.T, buckets int) {
	p := newCorePair(buckets)
	for range 400 {
		p.runInterval()
	}
	for _, c := range p.cores {
		if new(c.holder.Open()).Len() != buckets/2 || c.holder.Lease().Seq+1 < c.holder.LastSeq() {
			t.Fatalf("not in steady state: %+v", c.Snapshot(p.now))
		}
	}
	if n := testing.AllocsPerRun(200, p.runInterval); n > 0 {
		t.Errorf("an interval of two directors allocates %v times", n)
	}
}

func BenchmarkInterval(b *testing.B) {
	for _, buckets := range []int{256, MaxBuckets} {
		b.Run(fmt.Sprint(buckets, " buckets"), func(b *testing.B) { benchmarkInterval(b, buckets) })
	}
}

func benchmarkInterval(b *testing.B, buckets int) {
	p := newCorePair(buckets)
	for range 400 {
		p.runInterval()
	}
	b.ReportAllocs()
	for b.Loop() {
		p.runInterval()
	}
}

// The established set always includes the open buckets, and a fence closes both.
func TestEstablishedSetIncludesOpenBucketsAndFenceClosesBoth(t *testing.T) {
	p := newCorePair(256)
	for range 40 {
		p.runInterval()
	}
	for _, c := range p.cores {
		if c.handover.lingeringBuckets.Empty() && c.holder.Open() != c.holder.ReadBack().Established {
			t.Errorf("open %v, rest %v", c.holder.Open(), c.holder.ReadBack().Established)
		}
	}
	var none partition.Set
	c := p.cores[0]
	c.Fence(p.now)
	for _, a := range c.Actions() {
		if a.Kind == Apply && (a.Open != none || a.Rest != none) {
			t.Errorf("a fenced director keeps open %v, rest %v", a.Open, a.Rest)
		}
	}
}

// Only a giver announces half-open connections. It does so at the assignment, and
// again after the release.
func TestOnlyDirectorHandingOverAnnouncesHalfOpenConns(t *testing.T) {
	p := newCorePair(256)
	// gives lists each Core's number of open buckets at each AnnounceHalfOpen.
	var gives [2][]int
	run := func(intervals int) {
		for range intervals {
			p.runInterval()
			for i := range p.openAtAnnounce {
				gives[i] = append(gives[i], p.openAtAnnounce[i]...)
				p.openAtAnnounce[i] = nil
			}
		}
	}
	run(400)
	giver, taker := 0, 1
	if new(p.cores[0].holder.Open()).Len() != 128 || new(p.cores[1].holder.Open()).Len() != 128 {
		t.Fatalf("%d and %d of 256 buckets are open after the start", new(p.cores[0].holder.Open()).Len(), new(p.cores[1].holder.Open()).Len())
	}
	gives = [2][]int{}
	p.cores[giver].Drain(p.now, true)
	p.performActions(giver)
	run(400)
	if new(p.cores[taker].holder.Open()).Len() != 256 {
		t.Fatalf("the taker has %d of 256 buckets", new(p.cores[taker].holder.Open()).Len())
	}
	if g := gives[giver]; len(g) < 2 || g[0] != 128 || g[len(g)-1] != 0 {
		t.Errorf("the giver had %v buckets open when it announced half-open connections; want 128 first and 0 at last", g)
	}
	if len(gives[taker]) != 0 {
		t.Errorf("the taker announced half-open connections, %v", gives[taker])
	}
}
