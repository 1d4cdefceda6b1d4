package syncd

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/conntable"
	"saru/internal/task"
	"saru/syncproto/legacy"
)

const (
	// legacyLag is how old a legacy record may be on arrival.
	legacyLag = conntable.LegacyLag

	// A legacy director reports a busy connection many times a second. A refresh is
	// passed on only if it extends the deadline by legacyRefresh, or by half the
	// timeout.
	legacyRefresh = 30 * time.Second

	// Legacy directors can send any timeout. Longer ones are cut to these.
	legacyLongest         = 24 * time.Hour
	legacyLongestTemplate = 31 * 24 * time.Hour
)

const (
	// Each legacyTick sends at most legacyChunk updates and legacyAgain repetitions.
	// By default the receiving kernel buffers 90 datagrams of 40 records, and it
	// gives no feedback.
	legacyTick  = 10 * time.Millisecond
	legacyChunk = 320
	legacyAgain = 50
)

// legacyTemplateTimeout is the kernel's default for a template that arrives without
// a timeout (ip_vs_sync.c, ip_vs_proc_conn: 3 * 60 * HZ).
const legacyTemplateTimeout = 3 * time.Minute

// A LegacyLink is the transport to legacy directors (legacy.Link).
type LegacyLink interface {
	task.Task
	Send(conns []conntable.Connection) (int, error)
	Stats() legacy.Stats
}

// A Bridge connects the mirror to legacy directors, which use the kernel's own sync
// protocol. It is a task.
//
// Their records go to our kernel and to the peers. They get a version of
// conntable.LegacyNode, backdated by legacyLag, so they never overwrite newer state of this
// director or a peer.
//
// Local updates go to them at once, and are repeated periodically because their
// protocol does not repair losses. Each director sends only its own connections.
// Legacy records are never sent back.
type Bridge struct {
	LegacySettings
	e     *Engine
	log   *slog.Logger
	link  LegacyLink
	known legacyServices
	up    chan struct{}

	taken, old, same, stranger, strange, full, served atomic.Uint64
	refreshed, passes                                 atomic.Uint64
}

// NewBridge makes e speak with legacy directors. It must be called before e
// runs. The link delivers to Heard.
func NewBridge(e *Engine, s LegacySettings) *Bridge {
	e.toLegacy = newQueue(e.table, conntable.ToLegacy)
	b := &Bridge{LegacySettings: s, e: e, log: e.log, up: make(chan struct{})}
	e.bridge = b
	return b
}

// SetLink sets the transport. Call it before Run.
func (b *Bridge) SetLink(l LegacyLink) { b.link = l }

// Run receives and sends until ctx ends.
func (b *Bridge) Run(ctx context.Context) error {
	f := b.e.finding
	if !await(ctx, f.first) {
		return nil
	}
	late := !f.read.Load()
	if late {
		b.log.Info("legacy sync starts after the kernel's table has been read")
		close(b.up)
	}
	if !await(ctx, f.all) {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return b.link.Run(ctx) })
	g.Go(func() error { return b.tell(ctx) })
	if !late {
		g.Go(func() error {
			if await(ctx, b.link.Ready()) {
				close(b.up)
			}
			return nil
		})
	}
	return g.Wait()
}

// Ready is closed when the link receives. If the startup scan is slow it is closed
// earlier, because a service manager does not wait for minutes.
func (b *Bridge) Ready() <-chan struct{} { return b.up }

func (b *Bridge) String() string { return "legacy bridge" }

// Heard checks and merges a legacy director's record. It does not retain c.
func (b *Bridge) Heard(c *conntable.Connection) {
	r := conntable.Record{Connection: *c}
	if !legacySound(&r) {
		b.strange.Add(1)
		return
	}
	keyCall(&r.Connection)
	if !b.e.wants(c) {
		return
	}
	if !b.known.has(b.e.services.Load(), c) {
		b.stranger.Add(1)
		return
	}
	var have conntable.Record
	switch found := b.e.table.Lookup(r.Key, &have); {
	case found && sameTelling(&have, &r):
		b.same.Add(1)
		return
	case !found && b.e.entries() >= b.e.table.Limit()/10*9:
		b.full.Add(1) // the last tenth is reserved for authenticated records
		return
	}
	b.merge(&r, &have)
}

// merge applies r. have is the mirror's previous record of its key, if any.
func (b *Bridge) merge(r, have *conntable.Record) {
	if r.Seq != nil {
		r.Seq = &conntable.SeqPair{In: r.Seq.In, Out: r.Seq.Out}
	}
	r.PEData = slices.Clone(r.PEData)
	r.Version = conntable.Version{Clock: b.e.clock.Next().Clock - uint64(legacyLag/time.Microsecond), Node: conntable.LegacyNode}
	var old conntable.Record
	if b.e.contested(r, &old) {
		b.served.Add(1)
		return
	}
	res := b.e.table.Apply(r, conntable.ToKernel|conntable.ToPeers)
	if b.e.trace.on() {
		b.e.trace.merged(PathLegacyHeard, r, &res)
	}
	switch res.Outcome {
	case conntable.Added, conntable.Updated:
		b.taken.Add(1)
	case conntable.Stale, conntable.Same:
		b.old.Add(1)
	case conntable.Full:
		b.full.Add(1)
	}
	if r.Template && res.Outcome == conntable.Updated && !have.Deleted && have.Dest != r.Dest && !b.e.servedHere(r) {
		b.e.replaceTemplate(have.Connection)
	}
	if b.e.nothingNew(r, &res) {
		res.Queued &^= conntable.ToKernel
	}
	b.e.queued(res)
}

// legacySound normalises a legacy record's flags and timeout, and reports whether
// the record is valid.
func legacySound(r *conntable.Record) bool {
	r.Flags &= conntable.FlagBackupMask
	if r.Flags&conntable.FlagFwdMask > conntable.FlagFwdBypass {
		return false // unknown forwarding method
	}
	longest := legacyLongest
	if r.Template {
		longest = legacyLongestTemplate
	}
	if r.Timeout == 0 {
		r.Timeout = legacyTimeout(r)
	}
	r.Timeout = min(r.Timeout, longest)
	r.Remaining = r.Timeout
	return true
}

// legacyTimeout returns the kernel's default for a record without a timeout.
func legacyTimeout(r *conntable.Record) time.Duration {
	if r.Template {
		return legacyTemplateTimeout
	}
	if t := defaultTimeout(r.Protocol, r.State); t > 0 {
		return t
	}
	return silentTimeout
}

// sameTelling reports whether r only repeats have (see legacyRefresh).
func sameTelling(have, r *conntable.Record) bool {
	return !have.Deleted && have.Version.Node == conntable.LegacyNode && have.Dest == r.Dest && have.State == r.State &&
		have.Flags&conntable.FlagBackupMask == r.Flags && have.Seq == nil && r.Seq == nil &&
		have.Remaining > r.Remaining-min(legacyRefresh, r.Remaining/2)
}

// legacyServices caches the addresses and marks of the local services. Legacy
// records are not authenticated, so they must not make this director forward to
// destinations outside its configuration.
type legacyServices struct {
	of     *Services
	vips   map[netip.Addr]struct{}
	dests  map[netip.Addr]struct{}
	fwmark map[uint32]struct{}
}

// has reports whether c's service and real server are configured here. Ports are
// not compared, because FTP data connections and templates do not have the
// service's port.
func (k *legacyServices) has(now *Services, c *conntable.Connection) bool {
	if now == nil {
		return false
	}
	if now != k.of {
		k.read(now)
	}
	if _, ok := k.dests[c.Dest.Addr()]; !ok {
		return false
	}
	if _, ok := k.vips[c.Virtual.Addr()]; ok {
		return true
	}
	mark := markOf(c)
	_, ok := k.fwmark[mark]
	return ok && mark != 0
}

func (k *legacyServices) read(now *Services) {
	*k = legacyServices{now, map[netip.Addr]struct{}{}, map[netip.Addr]struct{}{}, map[uint32]struct{}{}}
	for t := range now.Targets {
		k.dests[t.Dest.Addr()] = struct{}{}
		if t.FWMark != 0 {
			k.fwmark[t.FWMark] = struct{}{}
		} else {
			k.vips[t.Virtual.Addr()] = struct{}{}
		}
	}
}

// tell sends local updates to legacy directors, at a limited rate. It also sends
// all our connections at start, and again periodically.
func (b *Bridge) tell(ctx context.Context) error {
	tick := time.NewTicker(legacyTick)
	defer tick.Stop()
	w := legacyWalk{b: b, next: time.Now()}
	var refs, rest []conntable.Ref
	conns := make([]conntable.Connection, 0, legacyChunk+legacyAgain)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if len(rest) == 0 {
			refs = b.e.toLegacy.swap(refs)
			rest = refs
		}
		n := min(len(rest), legacyChunk)
		conns = b.news(rest[:n], conns[:0])
		rest = rest[n:]
		b.e.toLegacy.finish(n)
		conns = w.step(conns)
		if len(conns) == 0 {
			continue
		}
		if _, err := b.link.Send(conns); err != nil {
			b.log.Debug("cannot send to legacy directors", "err", err) // counted, and repeated later
		}
	}
}

// news appends the connections of refs to conns.
func (b *Bridge) news(refs []conntable.Ref, conns []conntable.Connection) []conntable.Connection {
	var r conntable.Record
	for _, ref := range refs {
		// Skip entries that a peer or a legacy director has updated since.
		if b.e.table.Take(ref, conntable.ToLegacy, &r) && r.Version.Node == b.e.self {
			if b.e.trace.on() {
				b.e.trace.told(PathLegacyTold, &r)
			}
			conns = append(conns, forLegacy(&r))
		}
	}
	return conns
}

// forLegacy converts r for a legacy director. A deletion becomes a closed
// connection with a timeout of one second.
func forLegacy(r *conntable.Record) conntable.Connection {
	c := forKernel(r)
	if r.Deleted {
		c.Timeout = time.Second
		if !c.Template && c.Protocol == protoTCP {
			c.State, c.Flags = tcpClose, c.Flags|conntable.FlagInactive
		}
	}
	return c
}

// A legacyWalk scans the table in small steps, and starts again every Resend.
type legacyWalk struct {
	b      *Bridge
	next   time.Time // when the next pass begins, while none is under way
	on     bool
	cursor conntable.Cursor
	recs   [legacyAgain]conntable.Record
}

// step appends some connections of this director to conns.
func (w *legacyWalk) step(conns []conntable.Connection) []conntable.Connection {
	now := time.Now()
	if !w.on {
		if now.Before(w.next) {
			return conns
		}
		w.on, w.next, w.cursor = true, now.Add(w.b.Resend), conntable.Cursor{}
	}
	n := w.b.e.table.Walk(&w.cursor, nil, w.recs[:])
	if n == 0 {
		w.on = false
		w.b.passes.Add(1)
		return conns
	}
	for i := range w.recs[:n] {
		if r := &w.recs[i]; w.b.worthRepeating(r) {
			conns = append(conns, forLegacy(r))
			w.b.refreshed.Add(1)
		}
	}
	return conns
}

// worthRepeating reports whether this director should send r again. r must be ours;
// a found entry counts only if a local packet created it. An entry in the second
// half of its timeout is not repeated. The legacy director may serve it by now, and
// its kernel adopts the timeout that we send, which for a template is the full one.
func (b *Bridge) worthRepeating(r *conntable.Record) bool {
	if r.Deleted || r.Version.Node != b.e.self || r.Version.Clock < conntable.LiveClock && r.Flags&conntable.FlagSync != 0 {
		return false
	}
	return r.Remaining > r.Timeout/2
}
