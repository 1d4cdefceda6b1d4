package bpf

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"saru/partition/nft"
)

// These are the holdings of a bucket, with the same values as in filter.bpf.c.
const (
	holdingForeign = iota
	holdingMoving
	holdingOurs
)

// sharedMemory has the layout of struct share in filter.bpf.c. The process and the programs
// both access it.
type sharedMemory struct {
	leaseEnd  atomic.Int64
	stages    [2]atomic.Uint32
	holdings  [4096]atomic.Uint32
	_         uint64 // next_fragment
	ownSender atomic.Uint64
	ownSentAt atomic.Int64
}

// totalCounts has the layout of the per-CPU counters in the map totals.
type totalCounts struct {
	Accepted, Fragment, OwnMAC, Discovery uint64

	Foreign, Superseding, Superseded, Lapsed, Flood, Piece, Malformed, Broadcast uint64

	Bytes uint64

	// The program caches a reading of the clock here.
	_ [2]uint64
}

// storeBuckets changes one bucket after another. At any time each has its old holding or its
// new one.
func (s *sharedMemory) storeBuckets(d nft.Desired) {
	for b := range s.holdings {
		h := uint32(holdingForeign)
		if d.Open.Has(b) {
			h = holdingOurs
		} else if d.Rest.Has(b) {
			h = holdingMoving
		}
		s.holdings[b].Store(h)
	}
}

func (s *sharedMemory) loadBuckets() (d nft.Desired) {
	for b := range s.holdings {
		switch s.holdings[b].Load() {
		case holdingOurs:
			d.Open.Add(b)
			d.Rest.Add(b)
		case holdingMoving:
			d.Rest.Add(b)
		}
	}
	return d
}

// lastOwnSender returns nft.Stats.OwnSender.
func (s *sharedMemory) lastOwnSender(now time.Duration) net.HardwareAddr {
	if at := time.Duration(s.ownSentAt.Load()); at == 0 || now-at > time.Hour {
		return nil
	}
	return binary.LittleEndian.AppendUint64(nil, s.ownSender.Load())[:6]
}

// persistentMaps holds the maps that survive a replacement of the programs.
type persistentMaps struct {
	spec   *ebpf.CollectionSpec
	byName map[string]*ebpf.Map
	memory []byte
	// share points into memory.
	share *sharedMemory
}

func newPersistentMaps(buckets int) (*persistentMaps, error) {
	spec, err := objectSpec()
	if err != nil {
		return nil, err
	}
	s := &persistentMaps{spec: spec.Copy(), byName: map[string]*ebpf.Map{}}
	s.spec.Maps["buckets"].MaxEntries = uint32(buckets)
	for _, name := range []string{"share", "totals", "buckets", "superseded", "refused"} {
		if s.byName[name], err = ebpf.NewMap(s.spec.Maps[name]); err != nil {
			return nil, errors.Join(fmt.Errorf("bpf: map %s: %w", name, err), s.close())
		}
	}
	s.memory, err = unix.Mmap(s.byName["share"].FD(), 0, int(unsafe.Sizeof(sharedMemory{})), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("bpf: map the share into memory: %w", err), s.close())
	}
	s.share = (*sharedMemory)(unsafe.Pointer(&s.memory[0]))
	return s, nil
}

// addCounts adds the program's counters to st.
func (s *persistentMaps) addCounts(st *nft.Stats) error {
	var perCPU []totalCounts
	if err := s.byName["totals"].Lookup(uint32(0), &perCPU); err != nil {
		return fmt.Errorf("bpf: read the counters: %w", err)
	}
	for _, t := range perCPU {
		st.Accepted += t.Accepted
		st.Fragments += t.Fragment
		st.Own += t.OwnMAC
		st.Neighbour += t.Discovery
		st.Foreign += t.Foreign + t.Superseding
		st.Superseding += t.Superseding
		st.Superseded += t.Superseded
		st.Lapsed += t.Lapsed
		st.Flood += t.Flood
		st.Pieces += t.Piece
		st.Malformed += t.Malformed
		st.Broadcast += t.Broadcast
		st.Bytes += t.Bytes
	}
	return nil
}

func (s *persistentMaps) readBucketStats() ([]nft.BucketStats, error) {
	m := s.byName["buckets"]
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

func (s *persistentMaps) close() (err error) {
	if s.memory != nil {
		err = unix.Munmap(s.memory)
	}
	for _, m := range s.byName {
		err = errors.Join(err, m.Close())
	}
	return err
}
