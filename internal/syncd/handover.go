package syncd

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/ownership"
	"saru/internal/task"
	"saru/syncproto/kernelsync"
)

// This file serves saru's requests during a bucket move.

const (
	// captureLag is how long a report may take from the kernel to the mirror: two of
	// the heartbeats that push records out of the sync threads, and a flush window.
	captureLag = 110 * time.Millisecond
	// captureBeats is how many heartbeats must return to prove, on a busy machine,
	// that earlier reports have arrived. One may have been in flight; the next
	// pushes.
	captureBeats = 2
)

const (
	// handshakesAmong bounds the entries scanned for handshakes, because the scan
	// takes quadratic time. handshakesAtOnce bounds the announcements, so that a SYN
	// flood does not spread to the peers.
	handshakesAmong  = 1 << 15
	handshakesAtOnce = 1 << 12
	handshakesWithin = 5 * time.Second
)

var (
	errLongTable      = fmt.Errorf("the kernel's table has more than %d connections: too many to look for handshakes among them", handshakesAmong)
	errManyHandshakes = fmt.Errorf("more than %d handshakes are under way: the others are not announced", handshakesAtOnce)
)

// CatchUp waits until the local kernel has the connections that the named peer's
// kernel had at the call, as far as its sync threads report them. Only the peer can
// see their lag, so CatchUp allows a fixed time for it.
func (e *Engine) CatchUp(ctx context.Context, peer string) error {
	if !task.Pause(ctx, captureLag) {
		return ctx.Err()
	}
	if err := e.withDirector(ctx, peer, e.session.CatchUp); err != nil {
		return err
	}
	return e.inKernel(ctx)
}

// CatchUpBack waits until the connections that the local kernel had at the call are
// announced, and delivered to the named peer.
func (e *Engine) CatchUpBack(ctx context.Context, peer string) error {
	if err := e.capturedAll(ctx); err != nil {
		return err
	}
	if err := e.toPeers.flushed(ctx); err != nil {
		return err
	}
	return e.withDirector(ctx, peer, e.session.Delivered)
}

// capturedAll waits until the kernel's pending reports are in the mirror.
func (e *Engine) capturedAll(ctx context.Context) error {
	before := e.kernel.Stats()
	for {
		if !task.Pause(ctx, captureLag) {
			return ctx.Err()
		}
		now := e.kernel.Stats()
		// If capture is broken, waiting longer does not help.
		if now.Source != SourceDaemon || now.Degraded != "" || now.Beats-before.Beats >= captureBeats {
			return nil
		}
	}
}

// A handshakes lets concurrent callers share one scan of the kernel's table. All
// shares of a draining director call at once.
type handshakes struct {
	turn  chan struct{} // holds a token while the table is read
	begun atomic.Uint64 // scans started
	told  int           // announced by the last scan that was not cancelled
	err   error
	last  uint64 // number of that scan
}

// TellHandshakes announces the kernel's half-open TCP connections (SYN_RECV), and
// returns how many. The sync threads never report them; the module does so itself.
// A bucket's next owner then sends a retransmitted SYN to the same real server, and
// a slow handshake does not depend on how long the giver lingers. An error says why
// some were not announced.
func (e *Engine) TellHandshakes(ctx context.Context) (told int, err error) {
	if e.kernel.Stats().Source == SourceModule {
		return 0, nil
	}
	h := &e.halfOpen
	before := h.begun.Load()
	select {
	case h.turn <- struct{}{}:
		defer func() { <-h.turn }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if h.last > before { // that scan started after this call
		return h.told, h.err
	}
	number := h.begun.Add(1)
	told, err = e.readHandshakes(ctx)
	if ctx.Err() == nil {
		h.told, h.err, h.last = told, err, number
	}
	return told, err
}

func (e *Engine) readHandshakes(ctx context.Context) (told int, err error) {
	ctx, cancel := context.WithTimeout(ctx, handshakesWithin)
	defer cancel()
	var at conntable.Version
	read := 0
	_, err = e.readTable(func() error {
		switch {
		case read > handshakesAmong:
			return errLongTable
		case told >= handshakesAtOnce:
			return errManyHandshakes
		}
		e.clock.Turn()
		at = e.clock.Next() // reports captured from now on are newer
		return ctx.Err()
	}, func(k *Entry) {
		read++
		if k.Protocol == kernelsync.ProtoTCP && k.State == tcpSynRecv && !k.Synced && e.announces(&k.Connection) && e.tellHandshake(k, at) {
			told++
		}
	})
	e.handshakes.Add(uint64(told))
	return told, err
}

// tellHandshake announces one handshake, unless the mirror has it or another
// director owns it. The new owner has itself scheduled any SYN that was
// retransmitted after the move.
func (e *Engine) tellHandshake(k *Entry, at conntable.Version) bool {
	if whose, _ := e.owner.Of(time.Now(), &k.Key); whose == ownership.Elsewhere {
		return false
	}
	var known conntable.Record
	there := e.table.Lookup(k.Key, &known)
	again := there && (known.Dest != k.Dest || !known.Deleted && ended(&known.Connection))
	if there && !known.Deleted && !again {
		return false
	}
	r := conntable.Record{Connection: k.Connection, Version: at, Remaining: k.Remaining}
	r.Timeout = max(r.Timeout, k.Remaining)
	// If a kernel has the key with another real server, an inactive record leaves its
	// entry alone and an active one replaces it (net/netfilter/ipvs/ip_vs_sync.c,
	// ip_vs_proc_conn). Announce it as inactive, so that the taker's own choice
	// stays. But if the client has reused its port, the old connection must go: its
	// real server's reset would end the new one.
	r.Flags |= conntable.FlagInactive
	if again {
		r.Flags &^= conntable.FlagInactive
	}
	e.queued(e.table.Apply(&r, e.newsFor()))
	return true
}

// ended reports whether only a SYN can revive c.
func ended(c *conntable.Connection) bool {
	return c.Protocol == kernelsync.ProtoTCP && (c.State == tcpTimeWait || c.State == tcpClose || c.State == tcpLastAck)
}
