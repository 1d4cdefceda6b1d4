package engine

import (
	"context"
	"log/slog"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"saru/conntable"
	"saru/internal/metrics"
	"saru/internal/syncd/api"
	"saru/internal/syncd/settings"
	"saru/internal/task"
	"saru/syncproto/legacy"
)

// A LegacyLink is the transport to legacy directors (legacy.Link).
type LegacyLink interface {
	task.Task
	Send(conns []conntable.Connection) (int, error)
	Stats() legacy.Stats
}

// A Bridge connects the mirror to legacy directors, which use the kernel's own sync
// protocol. It is a task.
//
// The legacy directors' records go to the local kernel and to the peers. The records get a
// version of conntable.LegacyNode, backdated by legacyLag, so they never overwrite newer state
// of this director or a peer.
//
// Local updates go to the legacy directors at once, and are repeated periodically because the
// legacy protocol does not repair losses. Each director sends only its own connections. Legacy
// records are never sent back.
type Bridge struct {
	settings.Legacy
	e             *Engine
	log           *slog.Logger
	link          LegacyLink
	localServices legacyServices
	ready         chan struct{}

	// These counters count the received records that were merged, and those that were dropped.
	merged, droppedOlder, droppedKnown, droppedUnknownService, droppedInvalid, droppedFull, droppedServedHere atomic.Uint64
	// resent counts the connections sent again, and resendPasses the complete walks of the
	// mirror.
	resent, resendPasses atomic.Uint64
}

// NewBridge connects e to legacy directors. It must be called before e runs. The link delivers
// records to Receive.
func NewBridge(e *Engine, s settings.Legacy) *Bridge {
	e.toLegacy = newRefQueue(e.table, conntable.ToLegacy)
	b := &Bridge{Legacy: s, e: e, log: e.log, ready: make(chan struct{})}
	e.bridge = b
	return b
}

// SetLink sets the transport. Call it before Run.
func (b *Bridge) SetLink(l LegacyLink) { b.link = l }

// Run receives and sends until ctx ends.
func (b *Bridge) Run(ctx context.Context) error {
	f := b.e.scan
	if !task.Await(ctx, f.mayMirror) {
		return nil
	}
	late := !f.tableRead.Load()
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

// Ready is closed when the link receives. If the startup scan is slow it is closed
// earlier, because a service manager does not wait for minutes.
func (b *Bridge) Ready() <-chan struct{} { return b.ready }

func (b *Bridge) String() string { return "legacy bridge" }

// forEachDropReason calls yield with each drop reason and its count. Reasons that begin
// with "datagram" count datagrams, the others records.
func (b *Bridge) forEachDropReason(yield func(why string, n uint64)) {
	st := b.link.Stats()
	d := &st.Decoded
	for _, x := range [...]struct {
		why string
		n   uint64
	}{
		{"syncd", st.Syncd},
		{"known", b.droppedKnown.Load()},
		{"older", b.droppedOlder.Load()},
		{"unknown_service", b.droppedUnknownService.Load()},
		{"served_here", b.droppedServedHere.Load()},
		{"unsound", b.droppedInvalid.Load()},
		{"full", b.droppedFull.Load()},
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

// Status returns the present status.
func (b *Bridge) Status() *api.LegacyStatus {
	st := b.link.Stats()
	out := &api.LegacyStatus{
		Interface: b.Interface, SyncID: b.SyncID, Down: st.Down, Received: st.Heard, Merged: b.merged.Load(), Sent: st.Told,
		Resent: b.resent.Load(), Passes: b.resendPasses.Load(), Drops: map[string]uint64{},
	}
	b.forEachDropReason(func(why string, n uint64) {
		if n > 0 {
			out.Drops[why] = n
		}
	})
	return out
}

func (b *Bridge) scrape(s *metrics.Sink) {
	if b == nil {
		return
	}
	b.Status().Scrape(s)
	b.forEachDropReason(func(why string, n uint64) {
		s.Counter("legacy_drops_total", "Legacy records and datagrams dropped, by reason.", n, "reason", why)
	})
}
