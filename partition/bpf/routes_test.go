package bpf

import (
	"bytes"
	"math"
	"net"
	"slices"
	"testing"

	"github.com/cilium/ebpf"

	"saru/internal/kernel/fastpath"
	"saru/partition"
	"saru/partition/nft"
	"saru/test/lib/need"
)

// The frames that one director needs leave from the driver. All others go on to traffic control as they came.
func TestXDPHandsOnOnlyFramesThatNeedNoCopy(t *testing.T) {
	needBPF(t)
	need.EveryKernel(t)
	path, err := fastpath.Open(fastpath.Config{HasFilter: true})
	must(t, err)
	defer path.Close()
	s, err := newPersistentMaps(1)
	must(t, err)
	defer s.close()
	divider, err := partition.NewDivider(oneBucketPlan)
	must(t, err)
	own, flooded, router, owner, other := nft.MAC{2, 1, 2, 3, 4, 5}, nft.MAC(sharedMAC), nft.MAC{2, 9}, nft.MAC{2, 6, 7, 8, 9, 10}, nft.MAC{2, 7}
	cfg := nft.Config{MAC: own[:], Own: true, Flooded: net.HardwareAddr(flooded[:])}
	options := Options{WithoutPerfmon: true, XDP: true, FastPath: path, ForwardsInXDP: true}
	loaded, err := loadPrograms(s, divider.IdentityChange(), 0, lanConstants(&cfg, 0, [4]byte{1}), options)
	must(t, err)
	defer loaded.Close()
	s.shared.leaseEnd.Store(math.MaxInt64)
	writer := routeWriter{peers: s.shared.peers, routes: s.shared.routeByBucket[:1]}
	toOwner := nft.Routes{Open: map[int]nft.MAC{0: owner}, Rest: map[int]nft.MAC{0: owner}, All: []nft.MAC{owner, other}}
	toBoth := toOwner
	toBoth.AlsoRest = map[int][]nft.MAC{0: {other}}
	watched := toOwner
	watched.AreWatched = true
	const drop, pass, transmit = 1, 2, 3
	for _, c := range []struct {
		name     string
		routes   nft.Routes
		holding  nft.Desired
		from, to nft.MAC
		want     uint32
	}{
		{"foreign", toOwner, nft.Desired{}, router, own, transmit},
		{"from a director", toOwner, nft.Desired{}, other, own, pass},
		{"flooded", toOwner, nft.Desired{}, router, flooded, drop},
		{"for another host", toOwner, nft.Desired{}, router, other, pass},
		{"moving", toOwner, nft.Desired{Rest: partition.SetOf(0)}, router, own, pass},
		{"for two directors", toBoth, nft.Desired{}, router, own, pass},
		{"during a drain", watched, nft.Desired{}, router, own, pass},
		{"without a route", nft.Routes{}, nft.Desired{}, router, own, pass},
		{"ours before the routes say so", toOwner, allBucketsOpen, router, own, pass},
	} {
		writer.store(c.routes)
		s.shared.storeBuckets(c.holding)
		for _, packet := range [][]byte{ipPacket(client4, vip4, partition.UDP, 0, udpHeader), ipPacket(client6, vip6, partition.UDP, 0, udpHeader)} {
			behindMACs := frame(packet)[12:]
			sent := slices.Concat(c.to[:], c.from[:], behindMACs)
			want, got := sent, make([]byte, len(sent))
			if c.want == transmit {
				want = slices.Concat(owner[:], own[:], behindMACs)
			}
			verdict, err := loaded.Programs[xdpDropProgram].Run(&ebpf.RunOptions{Data: sent, DataOut: got})
			if err != nil || verdict != c.want || !bytes.Equal(got, want) {
				t.Errorf("%s: verdict %d and % x, want %d and % x: %v", c.name, verdict, got, c.want, want, err)
			}
		}
	}
	if counts, err := (&Filter{maps: s}).CountForwarded(); err != nil || counts.Forwarded != 2 {
		t.Errorf("%+v, %v; want one frame of each family", counts, err)
	}
}

// Routes name slots, so a director that changed its slot would lose packets until they are rewritten.
func TestDirectorKeepsItsSlotWhileOthersComeAndGo(t *testing.T) {
	var peers cPeers
	stays := nft.MAC{2, 200}
	bit := peers.assignSlots([]nft.MAC{{2, 1}, stays})[stays]
	for round := range byte(3) {
		var macs []nft.MAC
		for i := range byte(nft.MaxPeers - 1) {
			macs = append(macs, nft.MAC{2, i, round})
		}
		if got := peers.assignSlots(append(macs, stays))[stays]; got != bit || peers.all.Load() != 1<<nft.MaxPeers-1 {
			t.Errorf("round %d: bit %#x, want %#x; all are %#x", round, got, bit, peers.all.Load())
		}
	}
	if peers.assignSlots([]nft.MAC{stays}); peers.all.Load() != uint64(bit) || peers.macs[0].Load() != 0 {
		t.Errorf("the others are not forgotten: %#x", peers.all.Load())
	}
}
