package control

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"saru/internal/base/limit"
)

const (
	readHeaderTimeout = 5 * time.Second
	idleTimeout       = time.Minute
	maxHeaderBytes    = 16 << 10
)

// Limits bound the resources that clients can use. 0 means no limit.
type Limits struct {
	// MaxConns limits the open connections. A further connection evicts the one that has been
	// idle longest, or is refused if none is idle.
	MaxConns int
	// AcceptsPerSecond limits the rate of new connections. Further ones wait in the kernel,
	// where they take no descriptors.
	AcceptsPerSecond int
	// RequestsPerSecond limits the rate of requests. Further ones wait.
	RequestsPerSecond int
	// Timeout bounds the time to read a request, and also the time to write the response.
	Timeout time.Duration
}

// acceptRetryDelay is the pause after a failed accept.
const acceptRetryDelay = 100 * time.Millisecond

// A retryingListener rate-limits accepts, and retries after errors. An error of
// accept(2) concerns one connection or a temporary shortage, and must not end the
// daemon.
type retryingListener struct {
	net.Listener
	acceptLimiter limit.RateLimiter
}

func (l *Limits) wrapListener(ln net.Listener) net.Listener {
	p := &retryingListener{Listener: ln}
	if l.AcceptsPerSecond > 0 {
		p.acceptLimiter.Interval, p.acceptLimiter.Burst = time.Second/time.Duration(l.AcceptsPerSecond), l.AcceptsPerSecond
	}
	return p
}

func (l *retryingListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err == nil {
			// This waits for one interval at most, since no other goroutine accepts.
			l.acceptLimiter.Wait(context.Background())
			return c, nil
		}
		if errors.Is(err, net.ErrClosed) {
			return nil, err
		}
		time.Sleep(acceptRetryDelay)
	}
}

// LimitHitCounts returns how many connections were closed or refused because there were too many,
// and how many requests had to wait.
func (s *Server) LimitHitCounts() (connections, requests uint64) {
	return s.connLimiter.evictedCount(), s.requestLimiter.Delayed()
}

// A connLimiter bounds the number of a server's connections.
type connLimiter struct {
	maxConns int

	mu sync.Mutex
	// conns is in the order in which the connections began to wait for a request.
	conns        []trackedConn
	evictedConns uint64
}

type trackedConn struct {
	conn net.Conn
	// isServingRequest is true while a request is being answered.
	isServingRequest bool
}

// trackState is the server's http.Server.ConnState hook. It evicts a connection if there are
// too many.
func (l *connLimiter) trackState(c net.Conn, to http.ConnState) {
	if l.maxConns == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch to {
	case http.StateNew:
		l.conns = append(l.conns, trackedConn{conn: c})
		if len(l.conns) > l.maxConns {
			// If all older connections are busy, this finds c itself.
			i := slices.IndexFunc(l.conns, func(v trackedConn) bool { return !v.isServingRequest })
			l.conns[i].conn.Close()
			l.conns = slices.Delete(l.conns, i, i+1)
			l.evictedConns++
		}
	case http.StateClosed, http.StateHijacked:
		l.conns = slices.DeleteFunc(l.conns, func(v trackedConn) bool { return v.conn == c })
	}
}

// markBusy marks r's connection as busy until the returned function is called.
func (l *connLimiter) markBusy(r *http.Request) (done func()) {
	c, _ := r.Context().Value(connContextKey{}).(net.Conn)
	mark := func(busy bool) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if i := slices.IndexFunc(l.conns, func(v trackedConn) bool { return v.conn == c }); i >= 0 {
			l.conns = append(slices.Delete(l.conns, i, i+1), trackedConn{c, busy})
		}
	}
	mark(true)
	return func() { mark(false) }
}

func (l *connLimiter) evictedCount() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.evictedConns
}

type connContextKey struct{}

func contextWithConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connContextKey{}, c)
}
