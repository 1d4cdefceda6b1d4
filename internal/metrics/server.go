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

	"saru/internal/config"
	"saru/internal/task"
	"saru/internal/web"
)

// limits are for any user of the machine. A scrape takes saru some milliseconds,
// in the real-time class: a thread of another class would not do, since under
// load the whole process would wait for it when Go collects garbage.
var limits = web.Limits{MaxConns: 16, AcceptsPerSecond: 200, RequestsPerSecond: 10, Timeout: 10 * time.Second}

// retryEvery is how often a port is tried that another program holds.
const retryEvery = time.Second

// A Server serves the metrics at one address. It is a task.
type Server struct {
	log     *slog.Logger
	at      string
	handler http.Handler
	web     atomic.Pointer[web.Server] // nil while another program holds the port
	failure atomic.Pointer[string]     // of the last attempt to listen
	up      chan struct{}
}

// CheckAddress checks control.metrics: "" for none, or one address of this machine and a port. All
// addresses at once would include the virtual ones, which clients reach.
func CheckAddress(at, example string) error {
	if at == "" {
		return nil
	}
	a, err := netip.ParseAddrPort(at)
	if err != nil || a.Addr().IsUnspecified() || a.Addr().IsMulticast() || a.Port() == 0 {
		return config.Invalidf("control.metrics = %q: use one address of this machine and a port, such as %q, or \"\" for none", at, example)
	}
	return nil
}

// Listen opens the address that control.metrics names. Any user can hold such a
// port, and an address may come late at boot: then it is tried again while the daemon does its work.
func Listen(log *slog.Logger, at string, h http.Handler) (*Server, error) {
	s := &Server{log: log, at: at, handler: h, up: make(chan struct{})}
	err := s.open()
	if err != nil && !errors.Is(err, syscall.EADDRINUSE) && !errors.Is(err, syscall.EADDRNOTAVAIL) {
		return nil, config.ListenErrorf(err, "control.metrics = %q: %w; name another port, or \"\" for none", at, err)
	}
	return s, nil
}

func (s *Server) open() error {
	ln, err := net.Listen("tcp", s.at)
	if err != nil {
		s.failure.Store(new(err.Error()))
		return err
	}
	s.web.Store(web.NewServer("metrics", ln, s.handler, limits))
	return nil
}

// ListenFailure returns why the server does not listen yet, or "" if it does.
func (s *Server) ListenFailure() string {
	if s.web.Load() != nil {
		return ""
	}
	return *s.failure.Load()
}

// Run serves until ctx ends, and waits for the port first if need be.
func (s *Server) Run(ctx context.Context) error {
	close(s.up)
	if s.web.Load() == nil {
		s.log.Warn("no metrics: another program holds their port, or no interface has their address; trying again", "address", s.at, "every", retryEvery)
		for s.open() != nil {
			if !task.Pause(ctx, retryEvery) {
				return nil
			}
		}
		s.log.Info("the metrics are served now", "address", s.at)
	}
	return s.web.Load().Run(ctx)
}

// Ready is closed from the start of Run: the daemon's work does not depend on its
// metrics.
func (s *Server) Ready() <-chan struct{} { return s.up }

func (s *Server) String() string { return "metrics" }

// Close gives the port back. It is for a Server that does not run.
func (s *Server) Close() error {
	if w := s.web.Load(); w != nil {
		return w.Close()
	}
	return nil
}

// LimitCounts returns how many connections were ended or refused because there were
// too many, and how many requests had to wait.
func (s *Server) LimitCounts() (connections, requests uint64) {
	if s == nil || s.web.Load() == nil {
		return 0, 0
	}
	return s.web.Load().LimitCounts()
}
