package capacity

import (
	"testing"
	"time"
)

func TestGeneratorSendsEachPacketOnceInOrderAndOnTime(t *testing.T) {
	const first = 1000
	g := newGenerator(Long, first, 200, 1, 300*time.Millisecond, 3)
	sent := map[uint32]int{}
	var now time.Duration
	send := func(conn uint32, index int, s segment) {
		if index != sent[conn] || now < g.starts[conn-first]+s.at {
			t.Fatalf("packet %d of connection %d at %v, after %d others", index, conn, now, sent[conn])
		}
		sent[conn]++
		g.noteForwarded(conn, index)
	}
	for due, more := g.sendDue(now, send); more; due, more = g.sendDue(now, send) {
		now = max(due, now+wireTick)
	}
	if err := g.checkForwardedOnce(); err == nil || err.Error() != "of 7000 packets, 6 were not forwarded and 0 were forwarded again or for another director" {
		t.Errorf("while the sample is open: %v", err)
	}
	now = time.Hour
	g.closeSample(send)
	if err := g.checkForwardedOnce(); err != nil {
		t.Error(err)
	}
	g.noteForwarded(first, 0)
	if g.checkForwardedOnce() == nil {
		t.Error("a packet that was forwarded twice passes")
	}
}

func TestDirectorGetsForeignPacketsOnlyByFloodingAndForwardsNone(t *testing.T) {
	for sendsForeign, wantPackets := range map[bool]int{false: 6 * 10, true: 6 * 40} {
		g := newGenerator(Short, 8, 40, 4, time.Millisecond, 0)
		g.sendsForeign = sendsForeign
		packets := 0
		g.sendDue(g.duration(), func(conn uint32, index int, _ segment) {
			packets++
			if conn%4 == 0 {
				g.noteForwarded(conn, index)
			}
		})
		if err := g.checkForwardedOnce(); err != nil || packets != wantPackets {
			t.Errorf("%d packets, want %d: %v", packets, wantPackets, err)
		}
		g.noteForwarded(9, 0)
		if g.checkForwardedOnce() == nil {
			t.Error("another director's packet may be forwarded")
		}
	}
}

func TestGeneratorStopsWhenItFallsBehind(t *testing.T) {
	g := newGenerator(Short, 1, 100, 1, 100*time.Millisecond, 0)
	_, more := g.sendDue(3*maxPacketDelay, func(uint32, int, segment) { t.Fatal("sent a late packet") })
	if more || !g.fellBehind {
		t.Errorf("more: %t, fell behind: %t", more, g.fellBehind)
	}
}
