package netif

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"

	"saru/internal/config"
	"saru/internal/desired"
	"saru/internal/nl"
	"saru/internal/task"
)

// A Binding keeps a set of sockets S at the Place of a Want. It is a desired.Object,
// and safe for concurrent use.
type Binding[S io.Closer] struct {
	want   Spec
	kernel *nl.Conn
	open   func(Location) (S, error)

	mu      sync.Mutex
	sockets S
	isOpen  bool
	place   Location      // of the sockets
	trouble error         // why they do not work
	changed chan struct{} // closed when they are replaced
}

// Bind opens the sockets. open must leave nothing behind if it fails.
func Bind[S io.Closer](w Spec, open func(Location) (S, error)) (*Binding[S], error) {
	k, err := nl.Dial()
	if err != nil {
		return nil, err
	}
	b := &Binding[S]{want: w, kernel: k, open: open, changed: make(chan struct{})}
	err = b.Restore()
	later := w.Optional && config.IsNotReady(err) && !errors.Is(err, ErrNoInterface)
	if !b.isOpen && !later {
		return nil, errors.Join(err, k.Close())
	}
	return b, nil
}

// Sockets returns the newest sockets, and whether they are open. They may be closed at any time.
func (b *Binding[S]) Sockets() (s S, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sockets, b.isOpen
}

// Problem says why the sockets did not work at the last look, or is empty.
func (b *Binding[S]) Problem() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.trouble == nil {
		return ""
	}
	return b.trouble.Error()
}

// Use calls f with the present sockets, and again with their successors if f fails with
// net.ErrClosed. It returns any other result of f, or ctx's error.
func (b *Binding[S]) Use(ctx context.Context, f func(S) error) error {
	for ctx.Err() == nil {
		b.mu.Lock()
		s, ok, changed := b.sockets, b.isOpen, b.changed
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
	return task.Run(ctx, nil, b.keeper(log), task.Func{Name: b.String(), Do: func(ctx context.Context) error {
		if err := b.Use(ctx, func(s S) error { return read(ctx, s) }); ctx.Err() == nil {
			return err
		}
		return nil
	}})
}

func (b *Binding[S]) keeper(log *slog.Logger) *desired.Reconciler {
	return desired.NewReconciler(func(_ desired.Object, f desired.Outcome) {
		if len(f.Broken) > 0 {
			log.Warn("network lost; waiting for it", "why", b.Problem())
		} else {
			log.Info("sockets reopened after a change of the network", "for", b.want.Key)
		}
	}, b)
}

func (b *Binding[S]) String() string { return b.want.Key }

// Wanted implements desired.Object.
func (b *Binding[S]) Wanted() desired.State { return desired.State{b.want.Key: "bound"} }

// Found implements desired.Object.
func (b *Binding[S]) Found() (desired.State, error) {
	place, err := b.locate()
	if err != nil && !config.IsNotReady(err) {
		return nil, err
	}
	left := err == nil && b.leftGroup(place)
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		b.trouble = err
	}
	if b.trouble != nil || place != b.place || left {
		return desired.State{b.want.Key: "stale"}, nil
	}
	return b.Wanted(), nil
}

// leftGroup reports whether the interface is known not to be in the sockets' group. That
// is the only trace of an interface that was recreated with its index between two looks.
func (b *Binding[S]) leftGroup(at Location) bool {
	if !b.want.Group.IsMulticast() {
		return false
	}
	member, err := b.kernel.Member(at.Index, b.want.Group)
	return err == nil && !member
}

// locate does not hold the lock while it asks: the kernel may take long, and senders
// must not wait.
func (b *Binding[S]) locate() (Location, error) {
	b.mu.Lock()
	inUse := b.place.Addr
	b.mu.Unlock()
	return locate(b.kernel, b.want, inUse)
}

// Restore implements desired.Object: it opens the sockets again if that is possible.
func (b *Binding[S]) Restore() error {
	place, err := b.locate()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.trouble = err
	if errors.Is(err, errNoCarrier) && b.isOpen {
		return err
	}
	_ = b.closeLocked() // frees the ports, whatever it returns
	if err != nil && !errors.Is(err, errNoCarrier) {
		return err
	}
	s, err := b.open(place)
	if err != nil {
		b.trouble = err
		return err
	}
	close(b.changed)
	b.sockets, b.isOpen, b.place, b.changed = s, true, place, make(chan struct{})
	return b.trouble
}

// Close closes the sockets. Run must have returned.
func (b *Binding[S]) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return errors.Join(b.closeLocked(), b.kernel.Close())
}

func (b *Binding[S]) closeLocked() error {
	if !b.isOpen {
		return nil
	}
	b.isOpen = false
	return b.sockets.Close()
}
