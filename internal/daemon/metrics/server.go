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

	"golang.org/x/sync/errgroup"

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

// Auto is the value of control.metrics that stands for the default port at the address by which the
// other directors reach the daemon. So the line can be the same on all directors.
const Auto = "auto"

// ResolveAuto returns addr, unless that is Auto. Then it returns own with the port of defaultAddr.
func ResolveAuto(addr string, own netip.Addr, defaultAddr string) string {
	if addr != Auto {
		return addr
	}
	return netip.AddrPortFrom(own, netip.MustParseAddrPort(defaultAddr).Port()).String()
}

// CheckAddress validates control.metrics: "" for none, Auto, or one address of this machine and a
// port. The wildcard address is refused, because it includes the virtual addresses, which
// clients can reach.
func CheckAddress(addr, example string) error {
	if addr == "" || addr == Auto {
		return nil
	}
	a, err := netip.ParseAddrPort(addr)
	if err != nil || a.Addr().IsUnspecified() || a.Addr().IsMulticast() || a.Port() == 0 {
		return config.Invalidf("control.metrics = %q: use one address of this machine and a port, such as %q, \"auto\", or \"\" for none", addr, example)
	}
	return nil
}

// A Server serves Prometheus metrics over HTTP at one address, or at none. It implements task.Task.
type Server struct {
	log     *slog.Logger
	handler http.Handler
	addr    atomic.Pointer[string]
	// addrChanged wakes Run.
	addrChanged chan struct{}
	// httpServer is nil while the server does not listen.
	httpServer atomic.Pointer[control.Server]
	// listenFailure is the error text of the last attempt to listen, or nil if that has not failed.
	listenFailure atomic.Pointer[string]
	ready         chan struct{}
}

// Listen opens the address that control.metrics names, unless that is "". Any user can hold such a
// port, and an address may come late at boot. Neither is an error: Run keeps trying while the daemon
// does its work.
func Listen(log *slog.Logger, addr string, h http.Handler) (*Server, error) {
	s := &Server{log: log, handler: h, addrChanged: make(chan struct{}, 1), ready: make(chan struct{})}
	s.addr.Store(&addr)
	err := s.listen()
	if err != nil && !errors.Is(err, syscall.EADDRINUSE) && !errors.Is(err, syscall.EADDRNOTAVAIL) {
		return nil, config.ListenErrorf(err, "control.metrics = %q: %w; name another port, or \"\" for none", addr, err)
	}
	return s, nil
}

// SetAddress makes Run go on at another address, or at none.
func (s *Server) SetAddress(addr string) {
	if old := s.addr.Swap(&addr); *old != addr {
		task.Wake(s.addrChanged)
	}
}

func (s *Server) listen() error {
	if addr := *s.addr.Load(); addr != "" {
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			s.listenFailure.Store(new(err.Error()))
			return err
		}
		s.httpServer.Store(control.NewServer("metrics", ln, s.handler, scrapeLimits))
	}
	s.listenFailure.Store(nil)
	return nil
}

// ListenFailure returns why the server cannot listen, or "".
func (s *Server) ListenFailure() string {
	if text := s.listenFailure.Load(); text != nil {
		return *text
	}
	return ""
}

// Run serves until ctx ends, and waits for the port first if need be.
func (s *Server) Run(ctx context.Context) error {
	close(s.ready)
	for s.awaitPort(ctx) {
		if err := s.serveUntilAddressChanges(ctx); err != nil || ctx.Err() != nil {
			return err
		}
		s.httpServer.Store(nil)
		_ = s.listen() // awaitPort reports a failure, and tries again.
	}
	return nil
}

// awaitPort returns false if ctx ends before the server can listen.
func (s *Server) awaitPort(ctx context.Context) bool {
	failure := s.ListenFailure()
	if failure == "" {
		return true
	}
	s.log.Warn("no metrics: another program holds their port, or no interface has their address; trying again", "err", failure, "every", listenRetryInterval)
	for s.listen() != nil {
		if !task.Pause(ctx, listenRetryInterval) {
			return false
		}
	}
	s.log.Info("the metrics are served now", "address", *s.addr.Load())
	return true
}

func (s *Server) serveUntilAddressChanges(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	if server := s.httpServer.Load(); server != nil {
		g.Go(func() error { return server.Run(ctx) })
	}
	task.Await(ctx, s.addrChanged)
	stop()
	return g.Wait()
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
	if s == nil {
		return 0, 0
	}
	if server := s.httpServer.Load(); server != nil {
		return server.LimitHitCounts()
	}
	return 0, 0
}
