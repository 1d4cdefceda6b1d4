package netif

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"

	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/desired"
	"saru/internal/kernel/nl"
)

// A Binding keeps a set of sockets S open on the interface and address that a Spec describes,
// and reopens them when these change. It is a desired.Object, and safe for concurrent use.
type Binding[S io.Closer] struct {
	spec        atomic.Pointer[Spec]
	netlinkConn *nl.Conn
	openSockets func(Location) (S, error)

	mu      sync.Mutex
	sockets S
	isOpen  bool
	// location is where the sockets were opened.
	location Location
	// problem is why the sockets do not work, or nil.
	problem error
	// socketsReplaced is closed when the sockets are replaced.
	socketsReplaced chan struct{}
}

// Bind opens the sockets. open must leave nothing behind if it fails.
func Bind[S io.Closer](spec Spec, open func(Location) (S, error)) (*Binding[S], error) {
	k, err := nl.Dial()
	if err != nil {
		return nil, err
	}
	b := &Binding[S]{netlinkConn: k, openSockets: open, socketsReplaced: make(chan struct{})}
	b.spec.Store(&spec)
	err = b.Restore()
	canWait := spec.MayStartDown && config.IsNotReady(err) && !errors.Is(err, ErrNoInterface)
	if !b.isOpen && !canWait {
		return nil, errors.Join(err, k.Close())
	}
	return b, nil
}

// SetSpecInPlace replaces the Spec if the sockets can stay where they are, and reports whether
// it did.
func (b *Binding[S]) SetSpecInPlace(spec Spec) bool {
	k, err := nl.Dial()
	if err != nil {
		return false
	}
	defer k.Close()
	b.mu.Lock()
	inUse := b.location
	b.mu.Unlock()
	// While the network is down, neither Spec has a location.
	before, _ := locate(k, *b.spec.Load(), inUse.Addr)
	if after, _ := locate(k, spec, inUse.Addr); after != before && after != inUse {
		return false
	}
	b.spec.Store(&spec)
	return true
}

// Sockets returns the newest sockets, and whether they are open. They may be closed at any time.
func (b *Binding[S]) Sockets() (s S, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sockets, b.isOpen
}

// Problem returns why the sockets did not work at the last comparison, or "".
func (b *Binding[S]) Problem() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.problem == nil {
		return ""
	}
	return b.problem.Error()
}

// WithSockets calls f with the current sockets, and again with their replacements if f fails with
// net.ErrClosed. It returns any other result of f, or ctx's error.
func (b *Binding[S]) WithSockets(ctx context.Context, f func(S) error) error {
	for ctx.Err() == nil {
		b.mu.Lock()
		s := b.sockets
		ok := b.isOpen
		changed := b.socketsReplaced
		b.mu.Unlock()
		if ok {
			if err := f(s); !errors.Is(err, net.ErrClosed) {
				return err
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// Run keeps the sockets in place and logs outages until ctx ends. It calls read with each
// set of sockets; read must return when they are closed or its context ends.
func (b *Binding[S]) Run(ctx context.Context, log *slog.Logger, read func(context.Context, S) error) error {
	return task.Run(ctx, nil, b.newReconciler(log), task.Func{Name: b.String(), Do: func(ctx context.Context) error {
		if err := b.WithSockets(ctx, func(s S) error { return read(ctx, s) }); ctx.Err() == nil {
			return err
		}
		return nil
	}})
}

func (b *Binding[S]) newReconciler(log *slog.Logger) *desired.Reconciler {
	return desired.NewReconciler(func(_ desired.Object, f desired.Outcome) {
		if len(f.RemainingDifferences) > 0 {
			log.Warn("network lost; waiting for it", "why", b.Problem())
		} else {
			log.Info("sockets reopened after a change of the network", "for", b.spec.Load().SettingName)
		}
	}, b)
}

func (b *Binding[S]) String() string { return b.spec.Load().SettingName }

// AreChangesReported implements desired.ReportedObject. Without an interface's name, the location
// follows an ordinary route.
func (b *Binding[S]) AreChangesReported() bool { return b.spec.Load().InterfaceName != "" }

// Wanted implements desired.Object.
func (b *Binding[S]) Wanted() desired.State { return desired.State{b.spec.Load().SettingName: "bound"} }

// Found implements desired.Object.
func (b *Binding[S]) Found() (desired.State, error) {
	place, err := b.locate()
	if err != nil && !config.IsNotReady(err) {
		return nil, err
	}
	left := err == nil && b.hasLeftMulticastGroup(place)
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		b.problem = err
	}
	if b.problem != nil || place != b.location || left {
		return desired.State{b.spec.Load().SettingName: "stale"}, nil
	}
	return b.Wanted(), nil
}

// hasLeftMulticastGroup reports whether the interface is known not to be in the sockets'
// multicast group. If an interface was deleted and recreated with the same index between two
// comparisons, the lost membership is the only sign of that.
func (b *Binding[S]) hasLeftMulticastGroup(at Location) bool {
	if !b.spec.Load().MulticastGroup.IsMulticast() {
		return false
	}
	member, err := b.netlinkConn.HasJoinedGroup(at.Index, b.spec.Load().MulticastGroup)
	return err == nil && !member
}

// locate returns where the sockets belong now. It does not hold the lock while it asks the
// kernel, because the kernel may take long and senders must not wait.
func (b *Binding[S]) locate() (Location, error) {
	b.mu.Lock()
	inUse := b.location.Addr
	b.mu.Unlock()
	return locate(b.netlinkConn, *b.spec.Load(), inUse)
}

// Restore implements desired.Object: it opens the sockets again if that is possible.
func (b *Binding[S]) Restore() error {
	place, err := b.locate()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.problem = err
	if errors.Is(err, errNoCarrier) && b.isOpen {
		return err
	}
	// Closing frees the ports even if it returns an error.
	_ = b.closeLocked()
	if err != nil && !errors.Is(err, errNoCarrier) {
		return err
	}
	s, err := b.openSockets(place)
	if err != nil {
		b.problem = err
		return err
	}
	close(b.socketsReplaced)
	b.sockets = s
	b.isOpen = true
	b.location = place
	b.socketsReplaced = make(chan struct{})
	return b.problem
}

// Close closes the sockets. Run must have returned.
func (b *Binding[S]) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return errors.Join(b.closeLocked(), b.netlinkConn.Close())
}

func (b *Binding[S]) closeLocked() error {
	if !b.isOpen {
		return nil
	}
	b.isOpen = false
	return b.sockets.Close()
}
