package observer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"saru/internal/base/task"
	"saru/ipvs/usersync"
)

const (
	// readBatchPause is the reader's pause after it has emptied the ring. A wake-up costs more
	// than an event, so a busy ring is read in batches. A quiet one is read at once.
	readBatchPause = time.Millisecond
	// maxExpiriesPerBatch keeps a batch within a few milliseconds. A real server's deletion fills
	// the ring with expiries, and new connections must not wait behind them.
	maxExpiriesPerBatch = 512
	// lossCheckInterval is how often the Listener looks for losses.
	lossCheckInterval = 250 * time.Millisecond
)

// A Listener receives an Observer's events. An Observer has at most one at a time.
type Listener struct {
	observer         *Observer
	ring             *ring
	attachedPrograms []link.Link
	// reportedLosses is the number of lost events that Run has reported.
	reportedLosses atomic.Uint64
	// window is the last argument of SetWindow.
	window atomic.Int64
	// mustReadFunc is the method value l.mustRead. It is stored so that waiting does not
	// allocate.
	mustReadFunc func(uintptr) bool

	// readMu is held while the ring is read, and guards the fields below.
	readMu   sync.Mutex
	decoder  decoder
	isClosed bool
}

// Listen attaches the programs. Events are queued for Run from then on.
func (o *Observer) Listen() (_ *Listener, err error) {
	if err := o.keepIPVSLoaded(); err != nil {
		return nil, err
	}
	l := &Listener{observer: o, decoder: decoder{kernelHZ: o.kernelHZ}}
	l.mustReadFunc = l.mustRead
	if err := o.setWindow(0, 0); err != nil {
		return nil, err
	}
	lost, err := o.countLostEvents()
	if err != nil {
		return nil, err
	}
	l.reportedLosses.Store(lost)
	if l.ring, err = openRing(o.bpf.Maps["events"]); err != nil {
		return nil, err
	}
	// Discard the stale events that the last Listener left.
	l.ring.drain(func([]byte) {})
	l.ring.commitReadPos()
	// In alphabetical order udp_enter is attached before udp_leave. That matters, because
	// without udp_enter, udp_leave would report every packet.
	for _, name := range slices.Sorted(maps.Keys(o.bpf.Programs)) {
		if o.bpf.Programs[name].Type() != ebpf.Tracing || name == "anchor" {
			continue
		}
		attached, err := o.attach(name)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		l.attachedPrograms = append(l.attachedPrograms, attached)
	}
	return l, nil
}

// Run passes events to h until ctx ends. A loss is reported after the events before it. If
// the kernel stops the programs, Run returns ErrStopped. It may be called again.
func (l *Listener) Run(ctx context.Context, h usersync.Handler) error {
	defer context.AfterFunc(ctx, l.interruptWait)()
	for ctx.Err() == nil {
		if err := l.readFor(lossCheckInterval, h); err != nil {
			return fmt.Errorf("read IPVS events: %w", err)
		}
		lost, err := l.observer.countLostEvents()
		l.catchUp(h)
		if lost > l.reportedLosses.Load() {
			h.Lost(fmt.Errorf("the BPF programs lost %d events", lost-l.reportedLosses.Load()))
			l.reportedLosses.Store(lost)
		}
		if err := errors.Join(err, CheckFtrace()); err != nil {
			return err
		}
	}
	return nil
}

// catchUp passes all events to h that are in the ring now.
func (l *Listener) catchUp(h usersync.Handler) {
	written, _ := l.Progress()
	for !l.drain(h, maxExpiriesPerBatch) && l.ring.readPos.Load() < written {
		task.Yield()
	}
}

// interruptWait ends the present call of readFor. It fails only on a closed ring.
func (l *Listener) interruptWait() { _ = l.ring.file.SetReadDeadline(time.Unix(1, 0)) }

func (l *Listener) readFor(d time.Duration, h usersync.Handler) error {
	if err := l.ring.file.SetReadDeadline(time.Now().Add(d)); err != nil {
		return err
	}
	for {
		if err := l.ring.poller.Read(l.mustReadFunc); errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		} else if err != nil {
			return err
		}
		l.catchUp(h)
		time.Sleep(readBatchPause)
	}
}

// mustRead reports whether there are events that no call of Poll is going to read.
func (l *Listener) mustRead(uintptr) bool {
	l.readMu.Lock()
	defer l.readMu.Unlock()
	return l.ring.hasRecord() && (l.window.Load() == 0 || l.ring.hasBacklog())
}

// drain passes the queued events to h. It reports false if it stopped at an unfinished one, or
// after maxExpiries expiries.
func (l *Listener) drain(h usersync.Handler, maxExpiries int) bool {
	l.readMu.Lock()
	defer l.readMu.Unlock()
	if l.isClosed {
		return true
	}
	hadBacklog := l.ring.hasBacklog()
	isDrained := l.ring.drainUpTo(maxExpiries, func(raw []byte) {
		if r, _, err := l.decoder.decode(raw); err != nil {
			h.Lost(err)
		} else {
			h.Event(r)
		}
	})
	if !hadBacklog && l.ring.hasBacklog() {
		// Run reads the rest, but no event wakes it while there is a window.
		l.interruptWait()
	}
	return isDrained
}

// Progress returns how many bytes of events the kernel has written, and how many of them Run
// has delivered. Any goroutine may call it.
func (l *Listener) Progress() (written, delivered uint64) { return l.ring.progress() }

// HasUnreportedLoss reports whether events were lost that Run has not reported yet. Any
// goroutine may call it.
func (l *Listener) HasUnreportedLoss() bool {
	lost, err := l.observer.countLostEvents()
	return err == nil && lost > l.reportedLosses.Load()
}

// countLostEvents counts the events that found the ring full, and the runs of programs that
// the kernel skipped. The kernel skips a program that would interrupt itself
// (kernel/bpf/trampoline.c), as when a packet is received while that of a local client is
// being handled.
func (o *Observer) countLostEvents() (n uint64, err error) {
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
	l.readMu.Lock()
	l.isClosed = true
	l.readMu.Unlock()
	err := l.ring.close()
	for _, attached := range slices.Backward(l.attachedPrograms) {
		err = errors.Join(err, attached.Close())
	}
	return err
}
