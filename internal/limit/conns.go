package limit

import (
	"net/netip"
	"sync"
)

// A ConnLimiter bounds the connections whose other end has not yet proved that it has the key.
// Unknown hosts cannot use up the room of known ones: connections from a known host's address
// are bounded for that address alone. A ConnLimiter is safe for concurrent use.
type ConnLimiter struct {
	// MaxUnknown bounds the open connections of all unknown hosts together.
	MaxUnknown int
	// MaxPerAddr bounds the open connections from one address.
	MaxPerAddr int

	mu      sync.Mutex
	unknown int
	perAddr map[netip.Addr]int
	refused uint64
}

// A Conn describes the origin of one connection.
type Conn struct {
	From netip.Addr
	// Unknown is true if no known host has the address From.
	Unknown bool
}

// Acquire reports whether there is room for one more connection. If so, the caller must call
// Release later.
func (l *ConnLimiter) Acquire(c Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.Unknown && l.unknown >= l.MaxUnknown || l.perAddr[c.From] >= l.MaxPerAddr {
		l.refused++
		return false
	}
	if c.Unknown {
		l.unknown++
	}
	if l.perAddr == nil {
		l.perAddr = map[netip.Addr]int{}
	}
	l.perAddr[c.From]++
	return true
}

// Release frees the room of a connection that has ended, or whose other end has proved that it
// has the key.
func (l *ConnLimiter) Release(c Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.Unknown {
		l.unknown--
	}
	if l.perAddr[c.From]--; l.perAddr[c.From] == 0 {
		delete(l.perAddr, c.From)
	}
}

// Refused returns how many connections were refused.
func (l *ConnLimiter) Refused() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refused
}
