package firstpacket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"saru/internal/nl"
)

const (
	// queue is our nfnetlink_queue number. saru's are below 22272.
	queue = 23081
	// MaxHeld is how many packets may be held. Further packets pass.
	MaxHeld = 4096
	// copied is how many bytes of each packet are read: enough for the headers.
	copied = 128

	socketBuffer = 8 << 20
)

// A Packet is a held packet.
type Packet struct {
	ID     uint32 // for Accept
	Client netip.AddrPort
	Target netip.AddrPort // where it goes
}

// A Gate holds packets. It is a task.
type Gate struct {
	arrived func(Packet)
	reader  *reader

	mu        sync.Mutex
	installed nl.Chain
	targets   map[netip.AddrPort]struct{}
}

// Open creates the table and binds the queue. Run calls arrived with each packet, on
// one goroutine. The caller must accept every packet in the end.
func Open(arrived func(Packet)) (*Gate, error) {
	g := &Gate{arrived: arrived, targets: map[netip.AddrPort]struct{}{}}
	// The table comes first, because one that a crash left still has its targets, and
	// no packet may arrive while the queue is being bound.
	err := g.install()
	if err != nil {
		return nil, err
	}
	if g.reader, err = openReader(); err != nil {
		return nil, errors.Join(err, remove())
	}
	return g, nil
}

func (g *Gate) install() (err error) {
	if err = install(queue); err == nil {
		g.installed, err = nl.ReadChain(table(), chainName)
	}
	return err
}

// Run delivers packets until ctx ends. Accept keeps working until Close.
func (g *Gate) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-g.reader.failed:
			return fmt.Errorf("defer: read the queue: %w", err)
		case p := <-g.reader.packets:
			g.arrived(p)
		}
	}
}

// Accept lets a packet go. It is safe for concurrent use.
func (g *Gate) Accept(id uint32) error { return g.reader.accept(id) }

// Dropped counts packets that the kernel dropped while they were held. It empties all
// queues of a network namespace when any netfilter hook is removed, as by a firewall's
// reload (net/netfilter/nfnetlink_queue.c, nfqnl_nf_hook_drop).
func (g *Gate) Dropped() uint64 { return g.reader.dropped.Load() }

// SetTargets sets the destinations whose packets are held.
func (g *Gate) SetTargets(targets map[netip.AddrPort]struct{}) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	var add, gone []netip.AddrPort
	for t := range targets {
		if _, had := g.targets[t]; !had {
			add = append(add, t)
		}
	}
	for t := range g.targets {
		if _, has := targets[t]; !has {
			gone = append(gone, t)
		}
	}
	if len(add)+len(gone) == 0 {
		return nil
	}
	if err := change(add, gone); err != nil {
		return err
	}
	g.targets = targets
	return nil
}

// Restore recreates the table if another program removed or changed it, and reports
// whether it did. No packets were held meanwhile.
func (g *Gate) Restore() (bool, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n, err := holds(g.installed)
	if err != nil || n == len(g.targets) {
		return false, err
	}
	if err := g.install(); err != nil {
		return false, err
	}
	return true, change(slices.Collect(maps.Keys(g.targets)), nil)
}

// Clean removes the table of a Gate that was not closed.
func Clean() error { return remove() }

// Close removes the table and releases the queue. Run must have returned.
func (g *Gate) Close() error { return errors.Join(remove(), g.reader.close()) }
