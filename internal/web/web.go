// Package web serves HTTP as a task of a daemon.
//
// What must hold: the end of the task cancels all requests, and no handler runs after
// Run has returned. Clients cannot use up the daemon's descriptors.
package web

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"saru/internal/limit"
)

// A Server serves one listener. It is a task.
type Server struct {
	name    string
	ln      net.Listener
	handler http.Handler
	limits  Limits
	door    door
	pace    limit.RateLimiter // of requests
	busy    sync.RWMutex      // held for reading by each request
	up      chan struct{}
}

// NewServer returns a Server called name, which takes ownership of ln. A handler must
// return soon after its request's context ends.
func NewServer(name string, ln net.Listener, h http.Handler, l Limits) *Server {
	s := &Server{name: name, ln: ln, handler: h, limits: l, door: door{most: l.MaxConns}, up: make(chan struct{})}
	if l.RequestsPerSecond > 0 {
		s.pace.Interval, s.pace.Burst = time.Second/time.Duration(l.RequestsPerSecond), l.RequestsPerSecond
	}
	return s
}

// Close gives the listener back. It is for a Server that does not run, and does
// no harm after Run.
func (s *Server) Close() error {
	if err := s.ln.Close(); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// Run serves until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	srv := &http.Server{
		Handler: http.HandlerFunc(s.serve), ReadHeaderTimeout: headerWithin, IdleTimeout: idleFor, MaxHeaderBytes: maxHeader,
		ReadTimeout: s.limits.Timeout, WriteTimeout: s.limits.Timeout,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ConnContext: withConn, ConnState: s.door.changed,
	}
	stop := context.AfterFunc(ctx, func() { srv.Close() })
	defer stop()
	close(s.up)
	if err := srv.Serve(s.limits.patient(s.ln)); ctx.Err() == nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	s.busy.Lock() // when the last request is answered
	defer s.busy.Unlock()
	return nil
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	s.busy.RLock()
	defer s.busy.RUnlock()
	defer s.door.answering(r)()
	if s.pace.Wait(r.Context()) {
		s.handler.ServeHTTP(w, r)
	}
}

// Ready is closed when requests are served.
func (s *Server) Ready() <-chan struct{} { return s.up }

func (s *Server) String() string { return s.name }

// A DeferredHandler is a handler whose Handler is set later, but before the first request. A
// daemon takes its listener first, as that excludes a second daemon.
type DeferredHandler struct{ http.Handler }
