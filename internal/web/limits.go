package web

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"saru/internal/limit"
)

const (
	headerWithin = 5 * time.Second
	idleFor      = time.Minute
	maxHeader    = 16 << 10 // bytes
)

// Limits bound the resources that clients can use. 0 means no limit.
type Limits struct {
	// MaxConns limits open connections. A further one evicts the longest idle one,
	// or is refused if none is idle.
	MaxConns int
	// AcceptsPerSecond is how many connections are accepted in a second. More wait in the
	// kernel, and take no descriptors there.
	AcceptsPerSecond int
	// RequestsPerSecond is how many are answered in a second. More wait.
	RequestsPerSecond int
	// Timeout bounds the time to read a request, and that to answer it.
	Timeout time.Duration
}

// acceptPause is the pause after a failed accept.
const acceptPause = 100 * time.Millisecond

// A patientListener rate-limits accepts, and retries after errors. An error of
// accept(2) concerns one connection or a temporary shortage, and must not end the
// daemon.
type patientListener struct {
	net.Listener
	pace limit.RateLimiter
}

func (l *Limits) patient(ln net.Listener) net.Listener {
	p := &patientListener{Listener: ln}
	if l.AcceptsPerSecond > 0 {
		p.pace.Interval, p.pace.Burst = time.Second/time.Duration(l.AcceptsPerSecond), l.AcceptsPerSecond
	}
	return p
}

func (l *patientListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err == nil {
			l.pace.Wait(context.Background()) // for one interval at most: nobody else accepts
			return c, nil
		}
		if errors.Is(err, net.ErrClosed) {
			return nil, err
		}
		time.Sleep(acceptPause)
	}
}

// LimitCounts returns how many connections were ended or refused because there were
// too many, and how many requests had to wait.
func (s *Server) LimitCounts() (connections, requests uint64) {
	return s.door.count(), s.pace.Delayed()
}

// A door bounds the connections of a server.
type door struct {
	most int

	mu      sync.Mutex
	visits  []visit // in the order in which they began to wait for a request
	refused uint64
}

type visit struct {
	conn net.Conn
	busy bool // a request is being answered
}

// changed is called with every new state of a connection.
func (d *door) changed(c net.Conn, to http.ConnState) {
	if d.most == 0 {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch to {
	case http.StateNew:
		d.visits = append(d.visits, visit{conn: c})
		if len(d.visits) > d.most {
			i := slices.IndexFunc(d.visits, func(v visit) bool { return !v.busy }) // c, if nothing else
			d.visits[i].conn.Close()
			d.visits = slices.Delete(d.visits, i, i+1)
			d.refused++
		}
	case http.StateClosed, http.StateHijacked:
		d.visits = slices.DeleteFunc(d.visits, func(v visit) bool { return v.conn == c })
	}
}

// answering marks r's connection as busy until the returned function is called.
func (d *door) answering(r *http.Request) (done func()) {
	c, _ := r.Context().Value(connKey{}).(net.Conn)
	mark := func(busy bool) {
		d.mu.Lock()
		defer d.mu.Unlock()
		if i := slices.IndexFunc(d.visits, func(v visit) bool { return v.conn == c }); i >= 0 {
			d.visits = append(slices.Delete(d.visits, i, i+1), visit{c, busy})
		}
	}
	mark(true)
	return func() { mark(false) }
}

func (d *door) count() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.refused
}

type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}
