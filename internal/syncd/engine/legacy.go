package engine

import (
	"context"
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
	task.Task
	Send(conns []conntable.Connection) (int, error)
	Stats() legacy.Stats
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
type LegacyBridge struct {
	settings.Legacy
	engine        *Engine
	log           *slog.Logger
	link          LegacyLink
	localServices serviceAllowlist
	ready         chan struct{}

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

// SetLink sets the transport. Call it before Run.
func (b *LegacyBridge) SetLink(l LegacyLink) { b.link = l }

// Run receives and sends until ctx ends.
func (b *LegacyBridge) Run(ctx context.Context) error {
	f := b.engine.startupScan
	if !task.Await(ctx, f.mirroringMayStart) {
		return nil
	}
	late := !f.isTableRead.Load()
	if late {
		b.log.Info("legacy sync starts after the kernel's table has been read")
		close(b.ready)
	}
	if !task.Await(ctx, f.done) {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return b.link.Run(ctx) })
	g.Go(func() error { return b.runSender(ctx) })
	if !late {
		g.Go(func() error {
			if task.Await(ctx, b.link.Ready()) {
				close(b.ready)
			}
			return nil
		})
	}
	return g.Wait()
}

// Ready is closed when records from legacy directors can be received. If the startup scan is
// slow it is closed earlier, because a service manager does not wait for minutes.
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
