package fastpath

import (
	"bytes"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/cpu"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/capability"
	"saru/internal/kernel/rawsys"
)

//go:embed fastpath.bpf.o
var objectFile []byte

// These are the names of the maps in cache.h.
const (
	entriesMap    = "fast_entries"
	cpusMap       = "fast_cpus"
	generationMap = "fast_generation"
	targetsMap    = "fast_targets"
)

// MapNames lists the maps that an object gets by including forward.h.
var MapNames = []string{entriesMap, cpusMap, generationMap, targetsMap}

// A Config describes the fast path of one share.
type Config struct {
	ShareID int
	// HasFilter means that the share's filter calls the fast path. Attach then leaves the ingress alone.
	HasFilter bool
	// WantsXDP makes Attach use XDP on the interfaces where that works.
	WantsXDP bool
}

// A Path is the fast path of one share. Its methods are safe for concurrent use.
type Path struct {
	cfg        Config
	collection *ebpf.Collection
	neighbours *neighbourWatch

	// mu guards the next fields.
	mu         sync.Mutex
	generation uint32
	targets    map[targetKey]bool

	// attachMu guards the next fields. A driver may take seconds to attach a program.
	attachMu      sync.Mutex
	netlinkHandle *netlink.Handle
	portByIndex   map[int]*port
}

// Open loads the programs, and attaches none. The Path has no targets, so it learns nothing yet.
func Open(cfg Config) (*Path, error) {
	if cpu.IsBigEndian {
		return nil, errors.New("the programs are compiled for little-endian machines")
	}
	if err := capability.RequireBPF(); err != nil {
		return nil, err
	}
	spec, err := ebpf.LoadCollectionSpecFromReader(bytes.NewReader(objectFile))
	if err != nil {
		return nil, err
	}
	p := &Path{cfg: cfg, targets: map[targetKey]bool{}, portByIndex: map[int]*port{}}
	// Root gets the same code as the service, and other shares' heartbeats go on meanwhile.
	err = capability.RunWithoutPerfmon(func() error {
		return rawsys.RunWithoutRealTime(func() (err error) {
			p.collection, err = ebpf.NewCollection(spec)
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("load the programs: %w", err)
	}
	if p.netlinkHandle, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		p.collection.Close()
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	// After an error of Forget the flows end with their lifetime.
	if p.neighbours, err = watchNeighbours(func() { _ = p.Forget() }); err != nil {
		p.netlinkHandle.Close()
		p.collection.Close()
		return nil, fmt.Errorf("watch the neighbours: %w", err)
	}
	return p, nil
}

// Map returns the map with one of MapNames. It stays valid until Close.
func (p *Path) Map(name string) *ebpf.Map { return p.collection.Maps[name] }

// Forget sends the next packet of every flow to IPVS.
func (p *Path) Forget() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.forgetLocked()
}

func (p *Path) forgetLocked() error {
	p.generation++
	if err := p.Map(generationMap).Put(uint32(0), p.generation); err != nil {
		return fmt.Errorf("void the learned flows: %w", err)
	}
	return nil
}

// Stats holds the counters of a Path.
type Stats struct {
	// Packets and Bytes count what was forwarded. Bytes are those from the client's IP header on.
	Packets, Bytes uint64
	// Learned counts the packets that passed IPVS and made or renewed an entry.
	Learned uint64
}

// Stats returns the sums over all processors.
func (p *Path) Stats() (sum Stats, err error) {
	// A value is a struct fast_cpu, which begins with the counters.
	var perCPU [][]byte
	if err := p.Map(cpusMap).Lookup(uint32(0), &perCPU); err != nil {
		return sum, fmt.Errorf("read the counters: %w", err)
	}
	for _, value := range perCPU {
		sum.Packets += binary.NativeEndian.Uint64(value)
		sum.Bytes += binary.NativeEndian.Uint64(value[8:])
		sum.Learned += binary.NativeEndian.Uint64(value[16:])
	}
	return sum, nil
}

// Close ends all forwarding, also by a filter that keeps the maps, and removes the programs.
func (p *Path) Close() error {
	p.attachMu.Lock()
	defer p.attachMu.Unlock()
	var errs []error
	for _, port := range p.portByIndex {
		errs = append(errs, port.detach())
	}
	clear(p.portByIndex)
	errs = append(errs, p.SetTargets(nil), p.neighbours.close())
	p.netlinkHandle.Close()
	p.collection.Close()
	return errors.Join(errs...)
}
