package lanmode

import (
	"testing"
	"time"

	"saru/membership"
	"saru/partition"
)

func TestPacketsThatMayBeProbesCountAsOlder(t *testing.T) {
	standby := membership.MemberInfo{Role: "director", Heard: true}
	unheard := membership.MemberInfo{Role: "director"}
	witness := membership.MemberInfo{Role: "witness", Heard: true}
	earlier := ownerTraffic{packets: 1000, handshakes: 100}
	for name, c := range map[string]struct {
		other               membership.MemberInfo
		packets, handshakes uint64
		want                time.Duration
	}{
		"probes, or light traffic":     {standby, 36, 0, 3 * time.Second},
		"more packets than probes":     {standby, 37, 0, 0},
		"a rare client beside probes":  {standby, 8, 1, 0},
		"one packet without a standby": {unheard, 1, 0, 0},
		"one packet beside a witness":  {witness, 1, 0, 0},
	} {
		now := ownerTraffic{packets: earlier.packets + c.packets, handshakes: earlier.handshakes + c.handshakes}
		if age, hasPackets := now.judgeSince(earlier, []membership.MemberInfo{c.other}); age != c.want || !hasPackets {
			t.Errorf("%s: got %v, %t; want %v", name, age, hasPackets, c.want)
		}
	}
	lateHandshake := ownerTraffic{packets: earlier.packets, handshakes: earlier.handshakes + 1}
	if _, hasPackets := lateHandshake.judgeSince(earlier, nil); hasPackets {
		t.Error("a handshake from before a cut counts, although no packet came")
	}
}

// An adoption removes the addresses unless the filter has reported that this director is the owner.
func TestLeftoversAreNotAdoptedWhileOwnFilterOpens(t *testing.T) {
	var bucket partition.Set
	bucket.Add(0)
	for name, c := range map[string]struct {
		own, other membership.Holding
		adopts     bool
	}{
		"no owner":                {},
		"the filter is opening":   {own: membership.Holding{Open: bucket}},
		"the filter is open":      {own: membership.Holding{Open: bucket, Rest: bucket}, adopts: true},
		"another director serves": {other: membership.Holding{Open: bucket}, adopts: true},
	} {
		m := &singleMode{ownerAppeared: make(chan struct{}, 1)}
		m.noteOwner([]membership.Holding{c.own, c.other})
		if adopts := len(m.ownerAppeared) > 0; adopts != c.adopts {
			t.Errorf("%s: adopts: %t", name, adopts)
		}
	}
}
