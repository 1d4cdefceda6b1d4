package metrics

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"syscall"
	"time"

	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/daemon/control"
)

// scrapeLimits bound the load that any user of the machine can cause by requesting metrics. A
// scrape takes saru some milliseconds at real-time priority. Serving it from a thread of
// normal priority would not help: under load, the whole process would wait for that thread
// when Go collects garbage.
var scrapeLimits = control.Limits{MaxConns: 16, AcceptsPerSecond: 200, RequestsPerSecond: 10, Timeout: 10 * time.Second}

// listenRetryInterval is the time between two attempts to listen on a port that another
// program holds.
const listenRetryInterval = time.Second

// A Server serves Prometheus metrics over HTTP at one address. It implements task.Task.
type Server struct {
	log     *slog.Logger
	addr    string
	handler http.Handler
	// httpServer is nil until the server listens.
	httpServer atomic.Pointer[control.Server]
	// listenFailure is the error text of the last failed attempt to listen.
	listenFailure atomic.Pointer[string]
	ready         chan struct{}
}

// CheckAddress validates control.metrics: "" for none, or one address of this machine and a
// port. The wildcard address is refused, because it includes the virtual addresses, which
// clients can reach.
func CheckAddress(addr, example string) error {
	if addr == "" {
		return nil
	}
	a, err := netip.ParseAddrPort(addr)
	if err != nil || a.Addr().IsUnspecified() || a.Addr().IsMulticast() || a.Port() == 0 {
		return config.Invalidf("control.metrics = %q: use one address of this machine and a port, such as %q, or \"\" for none", addr, example)
	}
	return nil
}

// Listen opens the address that control.metrics names. Any user can hold such a port, and an
// address may come late at boot. Neither is an error: Run keeps trying while the daemon does
// its work.
func Listen(log *slog.Logger, addr string, h http.Handler) (*Server, error) {
	s := &Server{log: log, addr: addr, handler: h, ready: make(chan struct{})}
	err := s.listen()
	if err != nil && !errors.Is(err, syscall.EADDRINUSE) && !errors.Is(err, syscall.EADDRNOTAVAIL) {
		return nil, config.ListenErrorf(err, "control.metrics = %q: %w; name another port, or \"\" for none", addr, err)
	}
	return s, nil
}

func (s *Server) listen() error {
	ln, err := net.Listen("tcp", s.addr)
	if err != nil {
		s.listenFailure.Store(new(err.Error()))
		return err
	}
	s.httpServer.Store(control.NewServer("metrics", ln, s.handler, scrapeLimits))
	return nil
}

// ListenFailure returns why the server does not listen yet, or "" if it does.
func (s *Server) ListenFailure() string {
	if s.httpServer.Load() != nil {
		return ""
	}
	return *s.listenFailure.Load()
}

// Run serves until ctx ends, and waits for the port first if need be.
func (s *Server) Run(ctx context.Context) error {
	close(s.ready)
	if s.httpServer.Load() == nil {
		s.log.Warn("no metrics: another program holds their port, or no interface has their address; trying again", "address", s.addr, "every", listenRetryInterval)
		for s.listen() != nil {
			if !task.Pause(ctx, listenRetryInterval) {
				return nil
			}
		}
		s.log.Info("the metrics are served now", "address", s.addr)
	}
	return s.httpServer.Load().Run(ctx)
}

// Ready is closed from the start of Run: the daemon's work does not depend on its
// metrics.
func (s *Server) Ready() <-chan struct{} { return s.ready }

func (s *Server) String() string { return "metrics" }

// Close releases the port of a Server that is not running.
func (s *Server) Close() error {
	if w := s.httpServer.Load(); w != nil {
		return w.Close()
	}
	return nil
}

// LimitHitCounts returns how many connections were closed or refused because there were too many,
// and how many requests had to wait. s may be nil.
func (s *Server) LimitHitCounts() (connections, requests uint64) {
	if s == nil || s.httpServer.Load() == nil {
		return 0, 0
	}
	return s.httpServer.Load().LimitHitCounts()
}
