package control

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"saru/internal/base/limit"
)

// A Server serves HTTP on one listener, within Limits. It implements task.Task.
type Server struct {
	name           string
	ln             net.Listener
	handler        http.Handler
	limits         Limits
	connLimiter    connLimiter
	requestLimiter limit.RateLimiter
	// runningHandlersMu is read-locked by each running handler, so that Run can wait for all of them.
	runningHandlersMu sync.RWMutex
	ready             chan struct{}
}

// NewServer returns a Server called name, which takes ownership of ln. A handler must
// return soon after its request's context ends.
func NewServer(name string, ln net.Listener, h http.Handler, l Limits) *Server {
	s := &Server{name: name, ln: ln, handler: h, limits: l, connLimiter: connLimiter{maxConns: l.MaxConns}, ready: make(chan struct{})}
	if l.RequestsPerSecond > 0 {
		s.requestLimiter.Interval, s.requestLimiter.Burst = time.Second/time.Duration(l.RequestsPerSecond), l.RequestsPerSecond
	}
	return s
}

// Close releases the listener of a Server that is not running. It does no harm after Run.
func (s *Server) Close() error {
	if err := s.ln.Close(); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// Run serves until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	srv := &http.Server{
		Handler: http.HandlerFunc(s.serve), ReadHeaderTimeout: readHeaderTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeaderBytes,
		ReadTimeout: s.limits.Timeout, WriteTimeout: s.limits.Timeout,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ConnContext: contextWithConn, ConnState: s.connLimiter.trackState,
	}
	stop := context.AfterFunc(ctx, func() { srv.Close() })
	defer stop()
	close(s.ready)
	if err := srv.Serve(s.limits.wrapListener(s.ln)); ctx.Err() == nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	// Wait until the last handler has returned.
	s.runningHandlersMu.Lock()
	defer s.runningHandlersMu.Unlock()
	return nil
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	s.runningHandlersMu.RLock()
	defer s.runningHandlersMu.RUnlock()
	defer s.connLimiter.markBusy(r)()
	if s.requestLimiter.Wait(r.Context()) {
		s.handler.ServeHTTP(w, r)
	}
}

// Ready is closed when requests are served.
func (s *Server) Ready() <-chan struct{} { return s.ready }

func (s *Server) String() string { return s.name }

// A LateBoundHandler lets a server be created before its Handler, which must be set before the
// first request. A daemon opens its listener first, because that excludes a second daemon.
type LateBoundHandler struct{ http.Handler }
