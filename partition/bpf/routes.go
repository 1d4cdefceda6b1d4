package bpf

import (
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/partition/nft"
)

// cRoute has the layout of struct route in hand_on.h. The sets of directors have a bit for each
// slot of cPeers.macs.
type cRoute struct {
	open, rest, heir atomic.Uint32
	_                uint32
	owner            atomic.Uint64
}

// cPeers has the layout of struct peers in hand_on.h.
type cPeers struct {
	routesEnd atomic.Int64
	all       atomic.Uint64
	macs      [nft.MaxPeers]atomic.Uint64
	_         uint64 // next_fragment
}

// A routeWriter stores routes into the memory that the programs read.
type routeWriter struct {
	// mu is never held across a system call.
	mu sync.Mutex
	// peers and routes are nil once that memory is unmapped.
	peers  *cPeers
	routes []cRoute
}

// SetRoutes makes the programs hand frames on by r, like [nft.Forwarder.Set]. They take the process
// for dead unless the next call comes within ttl. The routes outlive Reset, Replan and Prepare.
func (f *Filter) SetRoutes(r nft.Routes, ttl time.Duration) error {
	if err := r.Check(); err != nil {
		return err
	}
	w := &f.routeWriter
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.peers == nil {
		return errClosed
	}
	w.store(r)
	w.peers.routesEnd.Store(int64(f.lease.now() + ttl))
	return nil
}

// CountForwarded returns how many frames the programs have handed on.
func (f *Filter) CountForwarded() (s nft.ForwarderStats, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.maps == nil {
		return s, errClosed
	}
	perCPU, err := f.maps.readPacketTotals()
	for _, t := range perCPU {
		s.Forwarded += t.Forwarded
		s.Copied += t.FragmentCopies
	}
	return s, err
}

// store changes one bucket after another, while packets pass.
func (w *routeWriter) store(r nft.Routes) {
	bitByMAC := w.peers.assignSlots(r.All)
	bitOf := func(macByBucket map[int]nft.MAC, b int) uint32 {
		if mac, ok := macByBucket[b]; ok {
			return bitByMAC[mac]
		}
		return 0
	}
	for b := range w.routes {
		rest := bitOf(r.Rest, b)
		for _, mac := range r.AlsoRest[b] {
			rest |= bitByMAC[mac]
		}
		var heir uint32
		if len(r.All) > 0 {
			heir = bitByMAC[r.All[b%len(r.All)]]
		}
		open := bitOf(r.Open, b)
		var owner uint64
		if open != 0 && open == rest && !r.AreWatched {
			owner = macToNumber(r.Open[b])
		}
		w.routes[b].rest.Store(rest)
		w.routes[b].open.Store(open)
		w.routes[b].owner.Store(owner)
		w.routes[b].heir.Store(heir)
	}
}

// assignSlots makes macs the peers, and returns the bit of each. A director that stays keeps its slot,
// so that its routes are right at every moment.
func (p *cPeers) assignSlots(macs []nft.MAC) map[nft.MAC]uint32 {
	wanted := make([]uint64, len(macs))
	for i, mac := range macs {
		wanted[i] = macToNumber(mac)
	}
	var slots [nft.MaxPeers]uint64
	for i := range slots {
		if held := p.macs[i].Load(); slices.Contains(wanted, held) {
			slots[i] = held
		}
	}
	bitByMAC := make(map[nft.MAC]uint32, len(macs))
	var all uint32
	for i, mac := range macs {
		slot := slices.Index(slots[:], wanted[i])
		if slot < 0 {
			slot = slices.Index(slots[:], 0)
		}
		slots[slot] = wanted[i]
		bitByMAC[mac] = 1 << slot
		all |= 1 << slot
	}
	for i, mac := range slots {
		p.macs[i].Store(mac)
	}
	p.all.Store(uint64(all))
	return bitByMAC
}

func macToNumber(mac nft.MAC) uint64 { return binary.LittleEndian.Uint64(append(mac[:], 0, 0)) }

func (w *routeWriter) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.peers = nil
	w.routes = nil
}
