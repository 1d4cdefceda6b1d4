package limit

import (
	"io"
	"net/netip"
	"slices"
	"sync"
)

// A ConnLimiter bounds the open connections whose other end has not yet proved that it has the
// cluster's key. At a limit it closes the oldest of them, and never refuses the newest: a peer
// proves its key within a few round trips, so idle connections cannot keep it out.
//
// Unknown hosts cannot displace known ones, because a known host's connections count only against
// the limit for its own address. A ConnLimiter is safe for concurrent use.
type ConnLimiter struct {
	// MaxFromUnknownHosts bounds the open connections of all unknown hosts together.
	MaxFromUnknownHosts int
	// MaxPerUnknownAddr and MaxPerKnownAddr bound the open connections from one address. A
	// connection stays at least until that many more have come from its address.
	MaxPerUnknownAddr, MaxPerKnownAddr int

	mu sync.Mutex
	// conns has the counted connections, the oldest first.
	conns        []*countedConn
	evictedConns uint64
}

// A ConnOrigin describes the origin of one connection.
type ConnOrigin struct {
	From netip.Addr
	// IsUnknownHost is true if no known host has the address From.
	IsUnknownHost bool
}

type countedConn struct {
	ConnOrigin
	io.Closer
}

// Admit counts a new connection, and closes an older one if there is no room. Call release when
// the connection has ended, or its other end has proved that it has the cluster's key. Further
// calls of release do nothing.
func (l *ConnLimiter) Admit(from ConnOrigin, conn io.Closer) (release func()) {
	c := &countedConn{from, conn}
	if evicted := l.add(c); evicted != nil {
		evicted.Close()
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.remove(c)
	}
}

// add counts c, and returns the connection that it displaces, or nil.
func (l *ConnLimiter) add(c *countedConn) (evicted *countedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maxPerAddr := l.MaxPerKnownAddr
	if c.IsUnknownHost {
		maxPerAddr = l.MaxPerUnknownAddr
	}
	evicted = l.oldestIfFull(maxPerAddr, func(o *countedConn) bool { return o.ConnOrigin == c.ConnOrigin })
	if evicted == nil && c.IsUnknownHost {
		evicted = l.oldestIfFull(l.MaxFromUnknownHosts, func(o *countedConn) bool { return o.IsUnknownHost })
	}
	if evicted != nil {
		l.remove(evicted)
		l.evictedConns++
	}
	l.conns = append(l.conns, c)
	return evicted
}

// oldestIfFull returns the oldest connection that matches if at least limit do, and otherwise nil.
func (l *ConnLimiter) oldestIfFull(limit int, matches func(*countedConn) bool) (oldest *countedConn) {
	for _, c := range slices.Backward(l.conns) {
		if matches(c) {
			oldest, limit = c, limit-1
		}
	}
	if limit > 0 {
		return nil
	}
	return oldest
}

func (l *ConnLimiter) remove(c *countedConn) {
	if i := slices.Index(l.conns, c); i >= 0 {
		l.conns = slices.Delete(l.conns, i, i+1)
	}
}

// Evicted returns how many connections were closed to make room.
func (l *ConnLimiter) Evicted() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.evictedConns
}
