package limit

import (
	"net/netip"
	"sync"
)

// ConnLimiter are connections whose other end has not shown a key yet. Strangers
// take nothing away from known hosts: a connection from a known host's address
// is bounded for that address alone. It is safe for concurrent use.
type ConnLimiter struct {
	MaxUnknown int // at once
	MaxPerAddr int // at once from one address

	mu        sync.Mutex
	strangers int
	from      map[netip.Addr]int
	refused   uint64
}

// A Conn is one connection.
type Conn struct {
	From    netip.Addr
	Unknown bool // no known host has that address
}

// Acquire reports whether one more connection may come. Leave must follow then.
func (g *ConnLimiter) Acquire(c Conn) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c.Unknown && g.strangers >= g.MaxUnknown || g.from[c.From] >= g.MaxPerAddr {
		g.refused++
		return false
	}
	if c.Unknown {
		g.strangers++
	}
	if g.from == nil {
		g.from = map[netip.Addr]int{}
	}
	g.from[c.From]++
	return true
}

// Release makes room: the connection ended, or its other end has shown a key.
func (g *ConnLimiter) Release(c Conn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c.Unknown {
		g.strangers--
	}
	if g.from[c.From]--; g.from[c.From] == 0 {
		delete(g.from, c.From)
	}
}

// Refused returns how many connections were refused.
func (g *ConnLimiter) Refused() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.refused
}
