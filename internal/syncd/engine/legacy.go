package engine

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/daemon/metrics"
	"saru/internal/syncd/api"
	"saru/internal/syncd/settings"
	"saru/syncproto/legacy"
)

// A LegacyLink sends connections to directors that use the kernel's own sync protocol.
// legacy.Link implements it.
type LegacyLink interface {
	// Run may be called once after each Open, and must return before Close.
	Open() error
	Run(context.Context) error
	Close() error
	Send(conns []conntable.Connection) (int, error)
	Stats() legacy.Stats
}

// A LegacyMark stores that all listed directors have run syncd. Its String tells the operator where.
type LegacyMark interface {
	fmt.Stringer
	IsSet() bool
	Set() error
}

// A LegacyBridge connects the mirror to legacy directors, which use the kernel's own sync
// protocol. It implements task.Task.
//
// The legacy directors' records go to the local kernel and to the peers. The records get a
// version of conntable.LegacyNode, backdated by legacyLag, so they never overwrite newer state
// of this director or a peer.
//
// Local updates go to the legacy directors at once, and are repeated periodically because the
// legacy protocol does not repair losses. Each director sends only its own connections. Legacy
// records are never sent back.
//
// The link is open only while it is needed: see isLinkNeeded.
type LegacyBridge struct {
	settings.Legacy
	engine        *Engine
	log           *slog.Logger
	link          LegacyLink
	localServices serviceAllowlist
	ready         chan struct{}

	mark LegacyMark
	// hasMigrated is true once all listed directors have run syncd together.
	hasMigrated bool
	// hasSeenSaru tells a way back from a pair that has kept keepalived's VRRP.
	hasSeenSaru bool
	isOpen      atomic.Bool
	// hasFailedToReopen keeps the log to one line for each series of attempts.
	hasFailedToReopen bool

	// These counters count the received records that were merged, and those that were dropped.
	recordsMerged, droppedOutdated, droppedRepetitions, droppedUnknownService, droppedInvalid, droppedMirrorFull, droppedServedHere atomic.Uint64
	// connsResent counts the connections that were repeated to legacy directors in case of
	// loss, and resendPasses how often the whole mirror was walked for that.
	connsResent, resendPasses atomic.Uint64
}

// NewLegacyBridge connects e to legacy directors. It must be called before e runs. The link
// delivers records to Receive.
func NewLegacyBridge(e *Engine, s settings.Legacy) *LegacyBridge {
	e.toLegacy = newRefQueue(e.mirror, conntable.ToLegacy)
	b := &LegacyBridge{Legacy: s, engine: e, log: e.log, ready: make(chan struct{})}
	e.legacyBridge = b
	return b
}

// SetLink sets the transport, which is closed, and opens it unless the mark is set. Call it before Run.
func (b *LegacyBridge) SetLink(l LegacyLink, mark LegacyMark) error {
	b.link, b.mark = l, mark
	b.hasMigrated = mark.IsSet()
	if b.hasMigrated {
		return nil
	}
	b.isOpen.Store(true)
	return l.Open()
}

// Run receives and sends whenever that is needed, until ctx ends.
func (b *LegacyBridge) Run(ctx context.Context) error {
	f := b.engine.startupScan
	if !task.Await(ctx, f.mirroringMayStart) {
		return nil
	}
	if !f.isTableRead.Load() {
		b.log.Info("legacy sync starts after the kernel's table has been read")
	}
	// The sockets are open, so what arrives from now on waits in them.
	close(b.ready)
	if !task.Await(ctx, f.done) {
		return nil
	}
	for {
		if b.isOpen.Load() {
			if err := b.exchangeWhileNeeded(ctx); err != nil || ctx.Err() != nil {
				return err
			}
			b.closeLink()
		}
		if !b.awaitNeed(ctx, true) {
			return nil
		}
		b.reopenLink()
	}
}

func (b *LegacyBridge) exchangeWhileNeeded(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return b.link.Run(ctx) })
	g.Go(func() error { return b.runSender(ctx) })
	b.awaitNeed(ctx, false)
	stop()
	return g.Wait()
}

// awaitNeed waits until the need for the link is as wanted. It returns false if ctx ends first.
func (b *LegacyBridge) awaitNeed(ctx context.Context, want bool) bool {
	for task.AwaitNextPeriod(ctx, legacyNeedPollInterval) {
		if !b.isOpen.Load() {
			// An update may have been on its way into the queue when the link was closed.
			b.discardQueued()
		}
		if b.isLinkNeeded() == want {
			return true
		}
	}
	return false
}

func (b *LegacyBridge) closeLink() {
	b.isOpen.Store(false)
	if err := b.link.Close(); err != nil {
		b.log.Warn("cannot close legacy sync properly", "err", err)
	}
	b.log.Info("legacy sync is closed, because the directors run syncd")
}

// reopenLink leaves the link closed after an error, and the next poll tries again.
func (b *LegacyBridge) reopenLink() {
	if err := b.link.Open(); err != nil {
		if !b.hasFailedToReopen {
			b.log.Warn("cannot open legacy sync again", "err", err)
		}
		b.hasFailedToReopen = true
		return
	}
	b.hasFailedToReopen = false
	b.isOpen.Store(true)
	b.log.Warn("legacy sync is open again, for the way back to keepalived: a virtual IP is here without saru, and another director runs no syncd")
}

// Ready is closed when mirroring starts. That can be before a slow startup scan has ended, because a
// service manager does not wait for minutes.
func (b *LegacyBridge) Ready() <-chan struct{} { return b.ready }

func (b *LegacyBridge) String() string { return "legacy bridge" }

// forEachDropReason calls yield with each drop reason and its count. Reasons that begin
// with "datagram" count datagrams, the others records.
func (b *LegacyBridge) forEachDropReason(yield func(why string, n uint64)) {
	st := b.link.Stats()
	d := &st.Decoded
	for _, x := range [...]struct {
		why string
		n   uint64
	}{
		{"syncd", st.Syncd},
		{"known", b.droppedRepetitions.Load()},
		{"older", b.droppedOutdated.Load()},
		{"unknown_service", b.droppedUnknownService.Load()},
		{"served_here", b.droppedServedHere.Load()},
		{"unsound", b.droppedInvalid.Load()},
		{"full", b.droppedMirrorFull.Load()},
		{"flood", st.Flood},
		{"unsayable", st.Untold},
		{"record", d.UnknownOption + d.Protocol + d.State + d.OnePacket + d.Template + d.PE},
		{"datagram_syncid", d.SyncID},
		{"datagram_malformed", d.Short + d.Size + d.Record + d.Version + d.Type + d.Option},
		{"datagram_send", st.Failed},
	} {
		yield(x.why, x.n)
	}
}

// Status returns the state of the link to legacy directors, and the counts of records sent,
// received and dropped.
func (b *LegacyBridge) Status() *api.LegacyStatus {
	st := b.link.Stats()
	out := &api.LegacyStatus{
		Interface: b.Interface, SyncID: b.SyncID, DownReason: st.Down, RecordsReceived: st.Heard, RecordsMerged: b.recordsMerged.Load(), RecordsSent: st.Told,
		RecordsResent: b.connsResent.Load(), ResendPasses: b.resendPasses.Load(), DropsByReason: map[string]uint64{},
		IsClosed: !b.isOpen.Load(), ClosesByItself: b.engine.hasListedPeers(), MarkFile: b.mark.String(),
	}
	b.forEachDropReason(func(why string, n uint64) {
		if n > 0 {
			out.DropsByReason[why] = n
		}
	})
	return out
}

func (b *LegacyBridge) writeMetrics(s *metrics.Sink) {
	if b == nil {
		return
	}
	b.Status().Scrape(s)
	b.forEachDropReason(func(why string, n uint64) {
		s.Counter("legacy_drops_total", "Legacy records and datagrams dropped, by reason.", n, "reason", why)
	})
}
