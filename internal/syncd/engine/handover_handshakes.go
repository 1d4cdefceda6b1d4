package engine

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/ownership"
	"saru/internal/syncd/source"
	"saru/internal/task"
	"saru/syncproto/kernelsync"
)

const (
	// handshakesAmong bounds the entries scanned for handshakes, because the scan
	// takes quadratic time. handshakesAtOnce bounds the announcements, so that a SYN
	// flood does not spread to the peers.
	handshakesAmong  = 1 << 15
	handshakesAtOnce = 1 << 12
	handshakesWithin = 5 * time.Second

	// pinEvery renews a pin, which lasts a second, with time left for saru's next request.
	pinEvery = 400 * time.Millisecond
	// synRecvTimeout is fixed: tcp_timeouts in net/netfilter/ipvs/ip_vs_proto_tcp.c.
	synRecvTimeout = time.Minute
)

var (
	errLongTable      = fmt.Errorf("the kernel's table has more than %d connections: too many to look for handshakes among them", handshakesAmong)
	errManyHandshakes = fmt.Errorf("more than %d handshakes are under way: the others are not announced", handshakesAtOnce)
)

// A handshakes lets concurrent callers share one scan of the kernel's table. All
// shares of a draining director call at once.
type handshakes struct {
	turn      chan struct{} // holds a token while the table is read
	begun     atomic.Uint64 // scans started
	announced int           // announced by the last scan that was not cancelled
	err       error
	last      uint64 // number of that scan
}

// AnnounceHandshakes announces the kernel's half-open TCP connections (SYN_RECV), and
// returns how many. The sync threads never report them; the other sources do.
// A bucket's next owner then sends a retransmitted SYN to the same real server, and
// a slow handshake does not depend on how long the giver lingers. An error says why
// some were not announced.
func (e *Engine) AnnounceHandshakes(ctx context.Context) (announced int, err error) {
	if !e.scansForHandshakes() {
		return 0, nil
	}
	// A handshake that begins after the scan is announced too late for a taker that
	// still has the port's last connection. So it must go where that one went.
	if k, ok := e.kernel.(source.Pinner); ok && e.pin(ctx, k) {
		var renewal sync.WaitGroup
		defer renewal.Wait()
		scanning, done := context.WithCancel(ctx)
		defer done()
		renewal.Go(func() {
			for task.Pause(scanning, pinEvery) && e.pin(scanning, k) {
			}
		})
	}
	return e.scanHandshakes(ctx)
}

func (e *Engine) scansForHandshakes() bool {
	return !source.ReportsFirstPackets(e.kernel.Stats().Source)
}

func (e *Engine) pin(ctx context.Context, k source.Pinner) (ok bool) {
	err := k.PinServers(ctx)
	if err != nil && ctx.Err() == nil {
		e.log.Warn("a client that reuses a port may be reset while buckets move", "err", err)
	}
	return err == nil
}

// scanHandshakes returns the result of a scan that starts after the call.
func (e *Engine) scanHandshakes(ctx context.Context) (announced int, err error) {
	h := &e.halfOpen
	before := h.begun.Load()
	select {
	case h.turn <- struct{}{}:
		defer func() { <-h.turn }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if h.last > before { // that scan started after this call
		return h.announced, h.err
	}
	number := h.begun.Add(1)
	announced, err = e.readHandshakes(ctx)
	if ctx.Err() == nil {
		h.announced, h.err, h.last = announced, err, number
	}
	return announced, err
}

func (e *Engine) readHandshakes(ctx context.Context) (announced int, err error) {
	ctx, cancel := context.WithTimeout(ctx, handshakesWithin)
	defer cancel()
	var at conntable.Version
	read := 0
	_, err = e.readTable(func() error {
		switch {
		case read > handshakesAmong:
			return errLongTable
		case announced >= handshakesAtOnce:
			return errManyHandshakes
		}
		e.clock.ResetShared()
		at = e.clock.Next() // reports captured from now on are newer
		return ctx.Err()
	}, func(k *source.Entry) {
		read++
		if k.Protocol == kernelsync.ProtoTCP && k.State == source.TCPSynRecv && !k.Synced && e.announces(&k.Connection) && e.announceHandshake(k, at) {
			announced++
		}
	})
	e.handshakes.Add(uint64(announced))
	return announced, err
}

// announceHandshake announces one handshake, unless the mirror has it or another
// director owns it. The new owner has itself scheduled any SYN that was
// retransmitted after the move.
func (e *Engine) announceHandshake(k *source.Entry, at conntable.Version) bool {
	if whose, _ := e.owner.OwnerOf(time.Now(), &k.Key); whose == ownership.Elsewhere {
		return false
	}
	var known conntable.Record
	there := e.table.Lookup(k.Key, &known)
	again := there && (known.Dest != k.Dest || !known.Deleted && ended(&known.Connection))
	if there && !known.Deleted && (!again || e.overtook(&known, k)) {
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
	e.enqueue(e.table.Apply(&r, e.outQueues()))
	return true
}

// overtook reports whether a peer announced the live connection r after the last packet of
// the local handshake k. The client has then repeated its SYN at that peer.
func (e *Engine) overtook(r *conntable.Record, k *source.Entry) bool {
	lastPacket := time.Now().Add(k.Remaining - synRecvTimeout)
	return r.Version.Node != e.self && !ended(&r.Connection) && r.Version.Clock > e.clock.At(lastPacket)
}
