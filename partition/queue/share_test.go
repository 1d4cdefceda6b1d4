package queue

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/partition"
	"saru/partition/nft"
)

func FuzzParseQueueCounts(f *testing.F) {
	f.Add([]byte("    7   1234     2 2   128     3     4        9  1"))
	f.Fuzz(func(t *testing.T, line []byte) {
		if c, ok := parseQueueCounts(line); !ok && c != (queueCounts{}) {
			t.Errorf("%q is refused, and read as %+v", line, c)
		}
	})
}

func queuedTCP(opens bool, from uint16) *queuedPacket {
	flags := byte(0x10)
	if opens {
		flags = 0x02
	}
	b := []byte{0x45, 0, 0, 40, 0, 1, 0, 0, 64, partition.TCP, 0, 0, 192, 0, 2, 7, 10, 9, 0, 100}
	b = append(b, byte(from>>8), byte(from), 0, 80, 0, 0, 0, 1, 0, 0, 0, 1, 0x50, flags, 1, 0, 0, 0, 0, 0)
	return &queuedPacket{id: 1, copiedBytes: b, totalLen: len(b)}
}

// While a bucket moves, a new flow belongs to the taker, and so do that flow's later packets.
// A director that has the bucket open accepts all its packets.
func TestMovingBucketDropsFlowsThatNewOwnerOpened(t *testing.T) {
	divider, err := partition.NewDivider(testConfig(time.Second).Plan)
	if err != nil {
		t.Fatal(err)
	}
	client := netip.MustParseAddr("192.0.2.7")
	bucket := divider.Bucket(divider.Divisions[0], netip.AddrPortFrom(client, 40001), netip.AddrPortFrom(vip, 80))
	one := partition.SetOf(bucket)
	s := newShareState(divider)
	v := &bucketDecider{shareState: s}
	now := time.Now()
	for i, step := range []struct {
		held  nft.Desired
		after time.Duration
		opens bool
		want  bool
	}{
		{nft.Desired{}, 0, true, false},
		{nft.Desired{}, 0, false, false},
		{nft.Desired{Open: one, Rest: one}, 0, true, true},
		{nft.Desired{Open: one, Rest: one}, 0, false, true},
		{nft.Desired{Rest: one}, 0, false, true},
		// This SYN makes the flow the other director's.
		{nft.Desired{Rest: one}, 0, true, false},
		{nft.Desired{Rest: one}, 0, false, false},
		{nft.Desired{Rest: one}, 59 * time.Second, false, false},
		{nft.Desired{Open: one, Rest: one}, 0, false, true},
		{nft.Desired{Rest: one}, 2 * time.Second, false, true},
	} {
		s.applyBuckets(step.held)
		now = now.Add(step.after)
		v.lock(now)
		if got := v.shouldAccept(queuedTCP(step.opens, 40001)); got != step.want {
			t.Errorf("step %d: %v", i, got)
		}
		v.unlock()
	}
	if n := testing.AllocsPerRun(100, func() {
		v.lock(now)
		v.shouldAccept(tcpPacket)
		v.unlock()
	}); n != 0 {
		t.Errorf("%v allocations a packet", n)
	}
	v.lock(now)
	cut := queuedTCP(true, 40001)
	cut.copiedBytes = cut.copiedBytes[:22]
	if v.shouldAccept(cut) || s.counters.malformedPackets.Load() != 1 {
		t.Error("a packet cut off before its flags was accepted, or not counted")
	}
	v.unlock()
}

var tcpPacket = queuedTCP(false, 40001)

// The table of superseded flows is bounded, and has room again when its entries expire.
func TestTableOfNewOwnersFlowsIsBounded(t *testing.T) {
	s := supersededFlows{expiresAt: map[flow]time.Time{}}
	now := time.Now()
	of := func(i int) flow {
		return flow{netip.AddrPortFrom(vip, uint16(i)), netip.AddrPortFrom(vip, uint16(i>>16)), 6}
	}
	for i := range maxSupersededFlows + 10 {
		if s.add(of(i), now) != (i < maxSupersededFlows) {
			t.Fatalf("flow %d", i)
		}
	}
	if !s.add(of(5), now) || s.has(of(maxSupersededFlows+1), now) || !s.has(of(5), now) {
		t.Error("a known flow was forgotten, or a refused one is known")
	}
	now = now.Add(supersededFlowTimeout + time.Second)
	if !s.add(of(maxSupersededFlows+1), now) || len(s.expiresAt) != 1 {
		t.Errorf("%d flows after a minute", len(s.expiresAt))
	}
}

// A giver whose table of superseded flows is full accepts packets of the taker's flows. While
// the bucket settles, unknownConnDecider must drop both such a packet and the host's answer to
// it.
func TestOldOwnerSendsNoResetWhenItCannotRememberNewOwnersFlows(t *testing.T) {
	d, err := partition.NewDivider(testConfig(time.Second).Plan)
	if err != nil {
		t.Fatal(err)
	}
	all, s, now := partition.FullSet(d.Buckets), newShareState(d), time.Now()
	s.applyBuckets(nft.Desired{Rest: all})
	front, behind := &bucketDecider{shareState: s}, &unknownConnDecider{bucketDecider{shareState: s}}
	front.lock(now)
	behind.lock(now)
	for from := range maxSupersededFlows + 1 {
		front.shouldAccept(queuedTCP(true, uint16(from)))
	}
	last := queuedTCP(false, maxSupersededFlows)
	answer := queuedTCP(false, 80)
	copy(answer.copiedBytes[12:], []byte{10, 9, 0, 100, 192, 0, 2, 7, 0, 80, 0xff, 0xff})
	if !front.shouldAccept(last) || !behind.shouldAccept(last) || !behind.shouldAccept(answer) {
		t.Error("one flow more than are remembered is known, or silenced in a bucket that does not settle")
	}
	s.setSettlingUntil(&all, now.Add(time.Minute))
	if !front.shouldAccept(last) || behind.shouldAccept(last) || behind.shouldAccept(answer) {
		t.Error("what is not known here is answered")
	}
	front.unlock()
	behind.unlock()
}

func TestQueueStatisticsLineIsParsed(t *testing.T) {
	line := "21280   1234     3 2  2048     5     7      99  1"
	if c, ok := parseQueueCounts([]byte(line)); !ok || c != (queueCounts{21280, 3, 12}) {
		t.Errorf("%+v, %v", c, ok)
	}
	for _, bad := range []string{"", "1 2 3", "a 1 1 1 1 1 1 1 1"} {
		if _, ok := parseQueueCounts([]byte(bad)); ok {
			t.Errorf("%q", bad)
		}
	}
}

// If the table cannot be read after an Apply, all buckets close. The error must not suggest
// that the old buckets are still open, because no director would serve them then.
func TestUnreadableNftablesTableClosesAllBuckets(t *testing.T) {
	d, err := partition.NewDivider(partition.Plan{VIPs: partition.Hosts(vip), Buckets: 16, Default: partition.Division{Sense: partition.SrcPort}})
	if err != nil {
		t.Fatal(err)
	}
	s := newShareState(d)
	held := nft.Desired{Open: partition.FullSet(8), Rest: partition.FullSet(16)}
	for _, c := range []struct{ said, want error }{{nil, nil}, {nft.ErrGone, nft.ErrGone}, {unix.ENOBUFS, nft.ErrUnknown}} {
		s.applyBuckets(held)
		got := s.closeBucketsOnError(c.said)
		if !errors.Is(got, c.want) || !errors.Is(got, c.said) {
			t.Errorf("%v: %v, want %v", c.said, got, c.want)
		}
		if kept := s.appliedBuckets == held; kept != (c.want == nil) {
			t.Errorf("%v: what was to be held is: %v", c.said, kept)
		}
	}
}
