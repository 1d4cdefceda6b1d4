package bpf

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"saru/partition/nft"
)

// These values state whether a bucket is another director's, is moving, or is ours. They equal
// enum holding in filter.bpf.c.
const (
	bucketForeign = iota
	bucketMoving
	bucketOurs
)

// sharedMemory is the memory that the process and the programs both access.
type sharedMemory struct {
	*cShare
	// holdingByBucket is the map holdings.
	holdingByBucket *[4096]atomic.Uint64
	// peers and routeByBucket are the maps of hand_on.h.
	peers         *cPeers
	routeByBucket *[4096]cRoute
}

// cShare has the layout of struct share in filter.bpf.c.
type cShare struct {
	leaseEnd      atomic.Int64
	stages        [2]atomic.Uint32
	_             uint64 // next_fragment
	ownMACSender  atomic.Uint64
	ownMACFrameAt atomic.Int64
	revocation    cRevocation
}

// cRevocation has the last fields of struct share.
type cRevocation struct {
	revokedUntil atomic.Int64
	tokens       [8]struct{ value, until atomic.Int64 }
	revokedFor   atomic.Int64
}

// packetTotals has the layout of the per-CPU counters in the map totals.
type packetTotals struct {
	Accepted, FragmentsAdmitted, SentToOwnMAC, NeighbourDiscovery uint64

	ForeignBucketDrops, SupersedingOpens, SupersededFlowDrops, NoLeaseDrops, FragmentFloodDrops, ShortFragmentDrops, MalformedDrops, BroadcastDrops uint64

	Bytes uint64

	Forwarded, FragmentCopies uint64

	// The program caches a reading of the clock here.
	_ [2]uint64
}

// storeBuckets changes one bucket after another. At any time each has its old holding or its
// new one.
func (s *sharedMemory) storeBuckets(d nft.Desired) {
	for b := range s.holdingByBucket {
		h := uint64(bucketForeign)
		if d.Open.Has(b) {
			h = bucketOurs
		} else if d.Rest.Has(b) {
			h = bucketMoving
		}
		s.holdingByBucket[b].Store(h)
	}
}

func (s *sharedMemory) loadBuckets() (d nft.Desired) {
	for b := range s.holdingByBucket {
		switch s.holdingByBucket[b].Load() {
		case bucketOurs:
			d.Open.Add(b)
			d.Rest.Add(b)
		case bucketMoving:
			d.Rest.Add(b)
		}
	}
	return d
}

// lastOwnMACSender returns the MAC of the last host that sent a packet for a VIP to the
// interface's own MAC, or nil if none did within an hour.
func (s *sharedMemory) lastOwnMACSender(now time.Duration) net.HardwareAddr {
	if at := time.Duration(s.ownMACFrameAt.Load()); at == 0 || now-at > time.Hour {
		return nil
	}
	return binary.LittleEndian.AppendUint64(nil, s.ownMACSender.Load())[:6]
}

// persistentMaps holds the maps that survive a replacement of the programs.
type persistentMaps struct {
	spec     *ebpf.CollectionSpec
	byName   map[string]*ebpf.Map
	mappings [][]byte
	// shared points into mappings.
	shared sharedMemory
}

func newPersistentMaps(buckets int) (*persistentMaps, error) {
	spec, err := objectSpec()
	if err != nil {
		return nil, err
	}
	// The programs are large, and all shares can use one copy.
	s := &persistentMaps{spec: new(*spec), byName: map[string]*ebpf.Map{}}
	s.spec.Maps = maps.Clone(spec.Maps)
	s.spec.Maps["buckets"] = spec.Maps["buckets"].Copy()
	s.spec.Maps["buckets"].MaxEntries = uint32(buckets)
	for _, name := range []string{"share", "holdings", "totals", "buckets", "superseded", "refused", "peers", "routes"} {
		if s.byName[name], err = ebpf.NewMap(s.spec.Maps[name]); err != nil {
			return nil, errors.Join(fmt.Errorf("bpf: map %s: %w", name, err), s.close())
		}
	}
	if err := errors.Join(
		mapIntoMemory(s, "share", &s.shared.cShare), mapIntoMemory(s, "holdings", &s.shared.holdingByBucket),
		mapIntoMemory(s, "peers", &s.shared.peers), mapIntoMemory(s, "routes", &s.shared.routeByBucket),
	); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// mapIntoMemory points content at one of the maps, which stays valid until s is closed.
func mapIntoMemory[T any](s *persistentMaps, name string, content **T) error {
	b, err := unix.Mmap(s.byName[name].FD(), 0, int(unsafe.Sizeof(**content)), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("bpf: map %s into memory: %w", name, err)
	}
	s.mappings = append(s.mappings, b)
	*content = (*T)(unsafe.Pointer(&b[0]))
	return nil
}

func (p *persistentMaps) readPacketTotals() (perCPU []packetTotals, err error) {
	if err := p.byName["totals"].Lookup(uint32(0), &perCPU); err != nil {
		return nil, fmt.Errorf("bpf: read the counters: %w", err)
	}
	return perCPU, nil
}

// addPacketTotalsTo adds the program's counters to st.
func (p *persistentMaps) addPacketTotalsTo(st *nft.Stats) error {
	perCPU, err := p.readPacketTotals()
	for _, t := range perCPU {
		st.Accepted += t.Accepted
		st.Fragments += t.FragmentsAdmitted
		st.Own += t.SentToOwnMAC
		st.Neighbour += t.NeighbourDiscovery
		st.Foreign += t.ForeignBucketDrops + t.SupersedingOpens
		st.Superseding += t.SupersedingOpens
		st.Superseded += t.SupersededFlowDrops
		st.Lapsed += t.NoLeaseDrops
		st.Flood += t.FragmentFloodDrops
		st.Pieces += t.ShortFragmentDrops
		st.Malformed += t.MalformedDrops
		st.Broadcast += t.BroadcastDrops
		st.Bytes += t.Bytes
	}
	return err
}

func (p *persistentMaps) readBucketStats() ([]nft.BucketStats, error) {
	m := p.byName["buckets"]
	all := make([]nft.BucketStats, m.MaxEntries())
	// nft.BucketStats has the layout of struct bucket_counts.
	var perCPU []nft.BucketStats
	for b := range all {
		if err := m.Lookup(uint32(b), &perCPU); err != nil {
			return nil, fmt.Errorf("bpf: read the counters of bucket %d: %w", b, err)
		}
		for _, n := range perCPU {
			all[b].OpenOurs += n.OpenOurs
			all[b].OpenForeign += n.OpenForeign
			all[b].RestOurs += n.RestOurs
			all[b].RestForeign += n.RestForeign
		}
	}
	return all, nil
}

func (p *persistentMaps) close() (err error) {
	for _, b := range p.mappings {
		err = errors.Join(err, unix.Munmap(b))
	}
	for _, m := range p.byName {
		err = errors.Join(err, m.Close())
	}
	return err
}
