package syncd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/conntable"
	"saru/internal/desired"
	"saru/internal/metrics"
	"saru/internal/task"
	"saru/ipvs/firstpacket"
)

// maxRecent bounds the connections that were announced before their first packet
// reached the gate.
const maxRecent = 2 * firstpacket.Waiting

// A gate holds packets back (firstpacket.Gate).
type gate interface {
	Run(ctx context.Context) error
	Accept(id uint32) error
	SetTargets(targets map[netip.AddrPort]struct{}) error
	Dropped() uint64
	Close() error
}

// A deferral holds back the first packet of a new connection until a peer has
// injected its entry, or until max has passed (pfsync's defer). The connection then
// survives this director from the moment that the real server first sees it. It is
// a task.
//
//	IPVS creates the entry ── event ──► announced up to sequence n ── ask
//	the packet reaches the gate ── held ──► receipt for n, or max ── accepted
//
// What must hold: no packet waits longer than max, and at most firstpacket.Waiting
// packets wait. None waits while no peer is heard. None waits without the module,
// because the sync threads report a connection too late.
type deferral struct {
	log  *slog.Logger
	max  time.Duration
	gate gate

	keeper *desired.Keeper // of the gate's table; a task of its own
	broken atomic.Pointer[string]

	usable func() bool
	known  func(opening) bool

	mu      sync.Mutex
	waiting map[opening]*held
	order   []*held            // by arrival, thus by deadline; released ones are marked gone
	awaited []*held            // those that wait for a receipt, by sequence
	recent  map[opening]uint64 // sequences of announced connections whose packet has not arrived
	aged    []opening          // recent by age
	given   uint64             // highest sequence with a receipt
	wake    chan struct{}
	up      chan struct{} // closed

	deferred, acked, late, passed atomic.Uint64
}

// An opening identifies a connection by its first packet's source and destination.
type opening struct{ client, target netip.AddrPort }

// held is a packet at the gate.
type held struct {
	opening
	ids      []uint32 // the packet and its retransmissions
	sequence uint64   // its receipt releases the packet; 0: not announced yet
	deadline time.Time
	gone     bool
}

// DeferCounts counts first packets by outcome.
type DeferCounts struct {
	Held     uint64 `json:"held"`         // held back
	Acked    uint64 `json:"acknowledged"` // released because a peer has the connection
	Late     uint64 `json:"late"`         // released at the timeout
	Passed   uint64 `json:"passed"`       // never held: known before, no peer, no module, or too many
	Dropped  uint64 `json:"dropped"`      // by the kernel while held; also counted as released
	MaxMS    int64  `json:"max_ms"`
	Waiting  int    `json:"waiting"`
	InEffect bool   `json:"in_effect"` // there are a peer and the module
}

// openDeferral is like New, but with the kernel's gate. The caller must run Tasks.
func openDeferral(log *slog.Logger, limit time.Duration, usable func() bool, known func(opening) bool) (*deferral, error) {
	d := newDeferral(log, nil, limit, usable, known)
	gate, err := firstpacket.Open(d.arrived)
	if err != nil {
		return nil, err
	}
	d.gate, d.keeper = gate, desired.NewKeeper(d.found, gate.Table())
	return d, nil
}

// found takes the keeper's findings about the gate's table.
func (d *deferral) found(table desired.Thing, f desired.Finding) {
	why := strings.Join(f.Broken, "; ")
	d.broken.Store(&why)
	switch {
	case why != "":
		d.log.Warn("first packets are not deferred", "why", why)
	case len(f.Restored) > 0:
		d.log.Warn("restored what another program changed", "what", table.String())
	}
}

// trouble describes the state that cannot be restored, or returns "".
func (d *deferral) trouble() string {
	if d == nil || d.broken.Load() == nil {
		return ""
	}
	return *d.broken.Load()
}

// Tasks returns the tasks of a deferral from Open: itself, and the keeper of its table.
func (d *deferral) Tasks() []task.Task { return []task.Task{d, d.keeper} }

// newDeferral holds g's packets for at most limit. usable reports whether a peer could
// confirm in time, and known whether the mirror already had the connection.
func newDeferral(log *slog.Logger, g gate, limit time.Duration, usable func() bool, known func(opening) bool) *deferral {
	up := make(chan struct{})
	close(up)
	return &deferral{
		log: log, gate: g, up: up, max: limit, usable: usable, known: known,
		waiting: map[opening]*held{}, recent: map[opening]uint64{}, wake: make(chan struct{}, 1),
	}
}

// Run holds packets until ctx ends, and then releases them all.
func (d *deferral) Run(ctx context.Context) error {
	defer d.expired(time.Now().Add(2 * d.max)) // all of them
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return d.gate.Run(ctx) })
	g.Go(func() error { d.watchDeadlines(ctx); return nil })
	return g.Wait()
}

// Ready is always closed.
func (d *deferral) Ready() <-chan struct{} { return d.up }

func (d *deferral) String() string { return "defer" }

// arrived takes a packet that the gate holds.
func (d *deferral) arrived(p firstpacket.Packet) {
	k := opening{p.Client, p.Target}
	if !d.usable() || !d.hold(k, p.ID) {
		d.passed.Add(1)
		d.accept([]uint32{p.ID})
	}
}

// hold registers packet id of k if it must wait, and reports whether it must.
func (d *deferral) hold(k opening, id uint32) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if h := d.waiting[k]; h != nil {
		h.ids = append(h.ids, id)
		return true
	}
	sequence, told := d.recent[k]
	delete(d.recent, k) // the client may use its port again
	if told && sequence <= d.given || !told && d.known(k) || len(d.waiting) >= firstpacket.Waiting {
		return false
	}
	h := &held{opening: k, ids: []uint32{id}, sequence: sequence, deadline: time.Now().Add(d.max)}
	d.waiting[k] = h
	d.order = append(d.order, h)
	if told {
		d.awaitLocked(h)
	}
	d.deferred.Add(1)
	if len(d.waiting) == 1 {
		d.kick()
	}
	return true
}

// awaitLocked arranges for the receipt for h.sequence to release h. That is usually
// the highest sequence so far.
func (d *deferral) awaitLocked(h *held) {
	i, _ := slices.BinarySearchFunc(d.awaited, h.sequence+1, func(o *held, sequence uint64) int { return cmp.Compare(o.sequence, sequence) })
	d.awaited = slices.Insert(d.awaited, i, h)
}

func (d *deferral) kick() {
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

// told records that recs were announced, and that a receipt for sequence covers
// them.
func (d *deferral) told(recs []conntable.Record, sequence uint64) {
	d.mu.Lock()
	for i := range recs {
		r := &recs[i]
		if r.Deleted || r.Template || r.Protocol != protoTCP {
			continue
		}
		waits := false
		for _, target := range [...]netip.AddrPort{r.Virtual, r.Dest} {
			if h := d.waiting[opening{r.Client, target}]; h != nil {
				waits = true
				if h.sequence == 0 {
					h.sequence = sequence
					d.awaitLocked(h)
				}
			}
		}
		if !waits && r.State == tcpSynRecv {
			d.rememberLocked(opening{r.Client, r.Virtual}, sequence)
			d.rememberLocked(opening{r.Client, r.Dest}, sequence)
		}
	}
	given := d.given
	d.mu.Unlock()
	if given >= sequence {
		d.received(given)
	}
}

func (d *deferral) rememberLocked(k opening, sequence uint64) {
	if _, had := d.recent[k]; !had {
		if len(d.aged) >= maxRecent {
			delete(d.recent, d.aged[0])
			d.aged = d.aged[1:]
		}
		d.aged = append(d.aged, k)
	}
	d.recent[k] = sequence
}

// received handles a receipt: a peer has injected all records up to sequence.
func (d *deferral) received(sequence uint64) {
	d.mu.Lock()
	d.given = max(d.given, sequence)
	n := 0
	for n < len(d.awaited) && d.awaited[n].sequence <= d.given {
		n++
	}
	ids := d.letGoLocked(d.awaited[:n], &d.acked)
	d.awaited = d.awaited[n:]
	d.mu.Unlock()
	d.accept(ids)
}

// expired releases the packets whose deadline is not after now.
func (d *deferral) expired(now time.Time) {
	d.mu.Lock()
	n := 0
	for n < len(d.order) && (d.order[n].gone || !d.order[n].deadline.After(now)) {
		n++
	}
	ids := d.letGoLocked(d.order[:n], &d.late)
	d.order = d.order[n:]
	if len(d.awaited) > 2*len(d.waiting) { // receipts for released packets may never arrive
		d.awaited = slices.DeleteFunc(d.awaited, func(h *held) bool { return h.gone })
	}
	d.mu.Unlock()
	d.accept(ids)
}

// letGoLocked marks packets as released, and returns their ids at the gate.
func (d *deferral) letGoLocked(some []*held, count *atomic.Uint64) (ids []uint32) {
	for _, h := range some {
		if !h.gone {
			h.gone = true
			delete(d.waiting, h.opening)
			ids = append(ids, h.ids...)
			count.Add(1)
		}
	}
	return ids
}

func (d *deferral) accept(ids []uint32) {
	for _, id := range ids {
		if err := d.gate.Accept(id); err != nil {
			d.log.Warn("cannot release a deferred packet", "err", err)
		}
	}
}

// watchDeadlines releases packets at their deadlines until ctx ends.
func (d *deferral) watchDeadlines(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.wake:
		case <-timer.C:
		}
		d.expired(time.Now())
		d.mu.Lock()
		if len(d.order) > 0 {
			timer.Reset(time.Until(d.order[0].deadline))
		}
		d.mu.Unlock()
	}
}

// setTargets makes the gate hold first packets to the services and real servers of
// s.
func (d *deferral) setTargets(s *Services) error {
	targets := map[netip.AddrPort]struct{}{}
	for t := range s.Targets {
		if t.Protocol == protoTCP || t.FWMark != 0 {
			targets[t.Dest] = struct{}{}
		}
		if t.Protocol == protoTCP && t.FWMark == 0 {
			targets[t.Virtual] = struct{}{}
		}
	}
	return d.gate.SetTargets(targets)
}

// counts returns the results so far, or nil if d is nil.
func (d *deferral) counts() *DeferCounts {
	if d == nil {
		return nil
	}
	d.mu.Lock()
	waiting := len(d.waiting)
	d.mu.Unlock()
	return &DeferCounts{
		Held: d.deferred.Load(), Acked: d.acked.Load(), Late: d.late.Load(), Passed: d.passed.Load(),
		MaxMS: d.max.Milliseconds(), Waiting: waiting, InEffect: d.usable(), Dropped: d.gate.Dropped(),
	}
}

func (c *DeferCounts) scrape(s *metrics.Sink) {
	if c == nil {
		return
	}
	s.Flag("defer_in_effect", "1 if first packets are held back: there are a peer and the module.", c.InEffect)
	s.Gauge("defer_max_seconds", "How long a first packet may be held back.", float64(c.MaxMS)/1000)
	s.Gauge("defer_waiting", "First packets that are held back now.", float64(c.Waiting))
	s.Counter("defer_held_total", "First packets that were held back.", c.Held)
	s.Counter("defer_acknowledged_total", "First packets released because a peer has the connection.", c.Acked)
	s.Counter("defer_late_total", "First packets released at the timeout.", c.Late)
	s.Counter("defer_dropped_total", "Deferred packets that the kernel dropped, as it does when a firewall is reloaded.", c.Dropped)
	s.Counter("defer_passed_total", "First packets that were not held back: known before, no peer, no module, or too many.", c.Passed)
}

func (c *DeferCounts) print(w io.Writer) {
	if c == nil {
		return
	}
	fmt.Fprintf(w, "  defer        %s held back, %d of them until a peer had the connection, %d for all of %d ms; %d passed, %d waiting\n",
		number(int(c.Held), "first packet"), c.Acked, c.Late, c.MaxMS, c.Passed, c.Waiting)
	if c.Dropped > 0 {
		fmt.Fprintf(w, "               %d dropped by the kernel, as at a firewall reload; clients send them again\n", c.Dropped)
	}
	if !c.InEffect {
		fmt.Fprintf(w, "  DEFER IS NOT IN EFFECT: no peer is heard, or the kernel module is not loaded\n")
	}
}

// close closes the gate. Run must have returned.
func (d *deferral) close() error { return d.gate.Close() }

// deferFirst holds first packets back, for at most limit, while early says that the
// source reports a connection at its first packet. Call it before Run. The caller
// runs the result's tasks, and closes it.
func (e *Engine) deferFirst(limit time.Duration, early func() bool) (_ *deferral, err error) {
	usable := func() bool { return early() && e.session.Hearing() }
	known := func(k opening) bool { return e.knows(k, limit) }
	e.deferral, err = openDeferral(e.log, limit, usable, known)
	return e.deferral, err
}

// knows reports whether the mirror has had the connection for longer than limit. In
// any state but these three a SYN starts a new connection, which the kernel reports
// (net/netfilter/ipvs/ip_vs_proto_tcp.c, tcp_states). Under direct routing the
// target is the virtual address.
func (e *Engine) knows(k opening, limit time.Duration) bool {
	var r conntable.Record
	key := conntable.Key{Client: k.client, Virtual: k.target, Protocol: protoTCP}
	if e.owner.IsProbe(&key) {
		return true // it is never announced, so no receipt would come
	}
	return e.table.Lookup(key, &r) && !r.Deleted && slices.Contains([]uint16{tcpEstablished, tcpSynSent, tcpSynRecv}, r.State) &&
		time.Duration(e.clock.Now()-min(r.Version.Clock, e.clock.Now()))*time.Microsecond > limit
}

// tellAndAsk announces recs to the peers. If first packets are deferred, it also
// asks for a receipt.
func (e *Engine) tellAndAsk(recs []conntable.Record) {
	e.session.Send(recs)
	if e.deferral != nil {
		e.deferral.told(recs, e.session.Ask())
	}
}

// giveReceipts confirms to peers that their records were injected, until ctx ends.
// It does not call Kernel.Settle: peers ask at every flush, and Settle would delay
// later injections.
func (e *Engine) giveReceipts(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-e.session.Asked():
			if e.toKernel.flushed(ctx) != nil {
				return nil // ctx ended
			}
			e.session.Give(r)
		}
	}
}
