package observer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/ringbuf"
	"golang.org/x/sync/errgroup"

	"saru/internal/task"
	"saru/ipvs/usersync"
)

const (
	// gather is the reader's pause after it has emptied the ring. A wake-up costs more than
	// an event, so a busy ring is read in batches. A quiet one is read at once.
	gather = time.Millisecond
	// watchEvery is how often the Listener looks for losses.
	watchEvery = 250 * time.Millisecond
)

// A Listener receives an Observer's events. An Observer has at most one at a time.
type Listener struct {
	observer *Observer
	handler  usersync.Handler
	ring     *ringbuf.Reader
	links    []link.Link
	lost     uint64 // at the last look
}

// Listen attaches the programs. Events are queued for Run from then on. Run calls h.Event
// on one goroutine, and h.Lost on any.
func (o *Observer) Listen(h usersync.Handler) (_ *Listener, err error) {
	l := &Listener{observer: o, handler: h}
	if l.lost, err = o.lost(); err != nil {
		return nil, err
	}
	if l.ring, err = ringbuf.NewReader(o.bpf.Maps["events"]); err != nil {
		return nil, err
	}
	for name, p := range o.bpf.Programs {
		if p.Type() != ebpf.Tracing || name == "anchor" {
			continue
		}
		attached, err := o.attach(name)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		l.links = append(l.links, attached)
	}
	return l, nil
}

// Run delivers events until ctx ends. It returns ErrUnavailable if the kernel stops running
// the programs.
func (l *Listener) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return l.read(ctx) })
	g.Go(func() error { return errors.Join(l.watch(ctx), l.ring.Flush()) }) // Flush wakes read
	return g.Wait()
}

func (l *Listener) read(ctx context.Context) error {
	dec := decoder{hz: l.observer.hz}
	var raw ringbuf.Record
	for ctx.Err() == nil {
		if err := l.ring.ReadInto(&raw); errors.Is(err, ringbuf.ErrFlushed) {
			return nil
		} else if err != nil {
			return fmt.Errorf("read IPVS events: %w", err)
		}
		if r, _, err := dec.decode(raw.RawSample); err != nil {
			l.handler.Lost(err)
		} else {
			l.handler.Event(r)
		}
		if raw.Remaining == 0 {
			time.Sleep(gather)
		}
	}
	return nil
}

// watch reports losses until ctx ends.
func (l *Listener) watch(ctx context.Context) error {
	for task.Pause(ctx, watchEvery) {
		lost, err := l.observer.lost()
		if err := errors.Join(err, checkTracing()); err != nil {
			return err
		}
		if lost > l.lost {
			l.handler.Lost(fmt.Errorf("the BPF programs lost %d events", lost-l.lost))
			l.lost = lost
		}
	}
	return nil
}

// lost counts the events that found the ring full, and the runs that the kernel skipped. It
// skips a program that would interrupt itself (kernel/bpf/trampoline.c), as a received
// packet may do to a local client's.
func (o *Observer) lost() (n uint64, err error) {
	if err := o.bpf.Variables["lost"].Get(&n); err != nil {
		return 0, err
	}
	for name, p := range o.bpf.Programs {
		stats, err := p.Stats()
		if err != nil {
			return 0, fmt.Errorf("program %s: %w", name, err)
		}
		n += stats.RecursionMisses
	}
	return n, nil
}

// Close detaches the programs. Run must have returned.
func (l *Listener) Close() error {
	err := l.ring.Close()
	for _, attached := range l.links {
		err = errors.Join(err, attached.Close())
	}
	return err
}
