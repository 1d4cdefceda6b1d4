package usersync

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// A Handler receives a Listener's events, on the goroutine of its Run.
type Handler struct {
	// Event receives each event. The record, with its slices, is valid only during the
	// call.
	Event func(*Record)
	// Lost is called when events were lost, and the table must be dumped. why is for
	// the log.
	Lost func(why error)
}

// A Listener receives the events of the network namespace in which it was opened. It
// is a task, and not safe for concurrent use. Call Close after Run has returned.
type Listener struct {
	family  netlinkFamily
	sock    *socket
	handler Handler
	dec     decoder
	// streamByCPU is indexed by CPU.
	streamByCPU map[uint32]cpuStream
}

// A cpuStream holds the counters of the last event message from one CPU. A jump in the next
// message shows that events were lost.
type cpuStream struct {
	// lastSeq is the number of the last message, or 0 if that is unknown.
	lastSeq       uint64
	droppedEvents uint64
}

// ReceiveBuffer is how much the kernel may queue for a Listener, in bytes:
// several tens of thousands of events.
const ReceiveBuffer = 32 << 20

// Listen subscribes to the events, which are queued for Run from then on. It fails
// like Dial.
func Listen(h Handler) (*Listener, error) {
	f, err := resolveFamily()
	if err != nil {
		return nil, err
	}
	return listen(f, h)
}

// Listen subscribes to the events of the module that c was dialled to. It fails with
// ErrNotLoaded if that module was unloaded, even after a reload.
func (c *Client) Listen(h Handler) (*Listener, error) { return listen(c.family, h) }

func listen(f netlinkFamily, h Handler) (*Listener, error) {
	s, err := openSocket()
	if err != nil {
		return nil, err
	}
	err = s.control(func(fd int) error {
		// The kernel doubles the size. Only root may exceed net.core.rmem_max; others
		// get less.
		if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, ReceiveBuffer/2) != nil {
			_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, ReceiveBuffer/2)
		}
		// Subscribe to the controller first, so that an unload is not missed.
		for _, group := range []uint32{f.controllerGroup, f.eventsGroup} {
			if err := unix.SetsockoptInt(fd, unix.SOL_NETLINK, unix.NETLINK_ADD_MEMBERSHIP, int(group)); err != nil {
				return explainError("subscribe", err)
			}
		}
		return nil
	})
	if err == nil {
		// An unload before the subscription is not reported.
		err = f.checkLoaded()
	}
	if err != nil {
		return nil, errors.Join(err, s.close())
	}
	return &Listener{family: f, sock: s, handler: h, streamByCPU: map[uint32]cpuStream{}}, nil
}

// Close ends the subscription.
func (l *Listener) Close() error { return l.sock.close() }

// Run delivers events until ctx ends, and then returns nil. It returns ErrNotLoaded
// when the module is unloaded.
func (l *Listener) Run(ctx context.Context) error {
	stop, err := l.sock.interruptReadsWhenDone(ctx)
	if err != nil {
		return err
	}
	defer stop()
	var overrun error
	for {
		// After an overrun the kernel silently drops all messages until the queue is
		// empty. Events are complete again only from then on.
		b, more, err := l.sock.nextMessages(overrun == nil)
		switch {
		case errors.Is(err, unix.ENOBUFS):
			// The kernel reports a second overrun only after the queue was empty. So the first
			// one is over, and can be reported now.
			if overrun != nil {
				l.reportOverrun(overrun)
			}
			overrun = err
		case ctx.Err() != nil && (overrun != nil || errors.Is(err, os.ErrDeadlineExceeded)):
			return nil
		case err != nil:
			return fmt.Errorf("read events: %w", err)
		case !more:
			// The message that the module was unloaded may be among the lost ones, so ask the
			// kernel.
			if err := l.family.checkLoaded(); errors.Is(err, ErrNotLoaded) {
				return fmt.Errorf("listen for events: %w", err)
			}
			l.reportOverrun(overrun)
			overrun = nil
		default:
			if err := l.handleMessages(b); err != nil {
				return err
			}
		}
	}
}

// reportOverrun reports the loss of events to a full queue.
func (l *Listener) reportOverrun(err error) {
	// Forget the sequence numbers, so that the gap from this overrun is not reported a second
	// time.
	for cpu, last := range l.streamByCPU {
		l.streamByCPU[cpu] = cpuStream{droppedEvents: last.droppedEvents}
	}
	l.handler.Lost(fmt.Errorf("the socket's queue was full: %w", err))
}

func (l *Listener) handleMessages(b []byte) error {
	for len(b) > 0 {
		h, body, rest, ok := nl.CutMessage(b)
		if !ok {
			l.handler.Lost(malformedError("netlink message list", len(b)))
			return nil
		}
		b = rest
		if len(body) < genlHeaderLen {
			continue
		}
		cmd, attrs := body[0], body[genlHeaderLen:]
		switch {
		case h.Type == ctrlFamilyID && cmd == ctrlDelFamily && l.isAboutOurFamily(attrs):
			return fmt.Errorf("listen for events: %w", ErrNotLoaded)
		case h.Type == l.family.id && cmd == cmdEvents:
			l.handleEvents(attrs)
		}
	}
	return nil
}

// isAboutOurFamily reports whether a message of the controller concerns the module's family.
func (l *Listener) isAboutOurFamily(attrs []byte) bool {
	id := nl.FindAttr(attrs, ctrlAttrFamilyID)
	return len(id) == 2 && nativeEndian.Uint16(id) == l.family.id
}

func (l *Listener) handleEvents(attrs []byte) {
	b, err := l.dec.decodeEvents(attrs, l.handler.Event)
	if err != nil {
		l.handler.Lost(err)
		return
	}
	last, known := l.streamByCPU[b.CPU]
	switch {
	case !known && b.Dropped != 0:
		// The drops may predate this Listener, but an extra dump is harmless.
		l.handler.Lost(fmt.Errorf("CPU %d: the module has dropped %d events", b.CPU, b.Dropped))
	case last.lastSeq != 0 && b.Seq != last.lastSeq+1:
		l.handler.Lost(fmt.Errorf("CPU %d: message %d came after %d", b.CPU, b.Seq, last.lastSeq))
	case known && b.Dropped != last.droppedEvents:
		l.handler.Lost(fmt.Errorf("CPU %d: the module dropped %d events", b.CPU, b.Dropped-last.droppedEvents))
	}
	l.streamByCPU[b.CPU] = cpuStream{b.Seq, b.Dropped}
}
