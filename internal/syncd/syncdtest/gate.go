package syncdtest

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"saru/conntable"
	"saru/ipvs/firstpacket"
)

// A Gate stands in for the kernel's packet queue, and records each release.
type Gate struct {
	mu       sync.Mutex
	Accepted map[uint32]time.Time
	Targets  map[netip.AddrPort]struct{}
}

// NewGate returns a gate that has released nothing.
func NewGate() *Gate { return &Gate{Accepted: map[uint32]time.Time{}} }

// Run waits until ctx ends.
func (g *Gate) Run(ctx context.Context) error { <-ctx.Done(); return nil }

// Close does nothing.
func (g *Gate) Close() error { return nil }

// Accept records the time.
func (g *Gate) Accept(id uint32) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.Accepted[id] = time.Now()
	return nil
}

// Dropped returns 0.
func (g *Gate) Dropped() uint64 { return 0 }

// SetTargets records t.
func (g *Gate) SetTargets(t map[netip.AddrPort]struct{}) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.Targets = t
	return nil
}

// After returns how long after start packet id was let go, -1 if it waits.
func (g *Gate) After(start time.Time, id uint32) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if at, ok := g.Accepted[id]; ok {
		return at.Sub(start)
	}
	return -1
}

// FirstPacket returns c's SYN as the gate holds it.
func FirstPacket(id uint32, c *conntable.Connection) firstpacket.Packet {
	return firstpacket.Packet{ID: id, Client: c.Client, Target: c.Virtual}
}
