package limit

import (
	"net/netip"
	"sync"
)

// A ConnLimiter bounds the open connections whose other end has not yet proved that it has the
// cluster's key. Unknown hosts cannot crowd out known ones, because a known host's connections
// count only against the limit for its own address. A ConnLimiter is safe for concurrent use.
type ConnLimiter struct {
	// MaxFromUnknownHosts bounds the open connections of all unknown hosts together.
	MaxFromUnknownHosts int
	// MaxPerAddr bounds the open connections from one address.
	MaxPerAddr int

	mu               sync.Mutex
	unknownHostConns int
	connsByAddr      map[netip.Addr]int
	refusedConns     uint64
}

// A ConnOrigin describes the origin of one connection.
type ConnOrigin struct {
	From netip.Addr
	// IsUnknownHost is true if no known host has the address From.
	IsUnknownHost bool
}

// Acquire reports whether there is room for one more connection. If so, the caller must call
// Release later.
func (l *ConnLimiter) Acquire(c ConnOrigin) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.IsUnknownHost && l.unknownHostConns >= l.MaxFromUnknownHosts || l.connsByAddr[c.From] >= l.MaxPerAddr {
		l.refusedConns++
		return false
	}
	if c.IsUnknownHost {
		l.unknownHostConns++
	}
	if l.connsByAddr == nil {
		l.connsByAddr = map[netip.Addr]int{}
	}
	l.connsByAddr[c.From]++
	return true
}

// Release stops counting a connection. Call it when the connection has ended, or its other end
// has proved that it has the cluster's key.
func (l *ConnLimiter) Release(c ConnOrigin) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.IsUnknownHost {
		l.unknownHostConns--
	}
	if l.connsByAddr[c.From]--; l.connsByAddr[c.From] == 0 {
		delete(l.connsByAddr, c.From)
	}
}

// Refused returns how many connections were refused.
func (l *ConnLimiter) Refused() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refusedConns
}
