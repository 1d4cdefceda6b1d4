package deferral

import (
	"cmp"
	"context"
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
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
	"saru/internal/task"
	"saru/ipvs/firstpacket"
)

// maxRecent bounds the connections that were announced before their first packet
// reached the gate.
const maxRecent = 2 * firstpacket.MaxHeld

// A Gate holds packets back (firstpacket.Gate).
type Gate interface {
	Run(ctx context.Context) error
	Accept(id uint32) error
	SetTargets(targets map[netip.AddrPort]struct{}) error
	Dropped() uint64
	Close() error
}

// A Deferral decides when its Gate releases each first packet. It is a task.
type Deferral struct {
	log   *slog.Logger
	limit time.Duration
	gate  Gate

	// reconciler repairs the gate's nftables table. It runs as a task of its own.
	reconciler *desired.Reconciler
	// trouble describes what the reconciler could not repair.
	trouble atomic.Pointer[string]

	// canDefer and isKnown are the callbacks that New describes.
	canDefer func() bool
	isKnown  func(Flow) bool

	mu      sync.Mutex
	waiting map[Flow]*heldPacket
	// byDeadline holds the packets in order of arrival, and thus of deadline. Released packets
	// stay until their turn.
	byDeadline []*heldPacket
	// bySequence holds the packets that wait for a receipt, in order of sequence.
	bySequence []*heldPacket
	// recent has the sequences of announced connections whose packet has not arrived yet.
	recent map[Flow]uint64
	// recentOrder lists the keys of recent, oldest first.
	recentOrder []Flow
	// lastReceipt is the highest sequence that has a receipt.
	lastReceipt uint64
	wake        chan struct{}
	// ready is always closed.
	ready chan struct{}

	deferred, acked, timedOut, passed atomic.Uint64
}

// A Flow identifies a connection by its first packet's source and destination.
type Flow struct{ Client, Target netip.AddrPort }

// A heldPacket is a first packet that waits at the gate.
type heldPacket struct {
	Flow
	// ids are the gate's numbers of the packet and its retransmissions.
	ids []uint32
	// sequence is the number whose receipt releases the packet, or 0 until the connection is
	// announced.
	sequence uint64
	deadline time.Time
	released bool
}

// Open is like New, but with the kernel's gate. The caller must run Tasks.
func Open(log *slog.Logger, limit time.Duration, usable func() bool, known func(Flow) bool) (*Deferral, error) {
	d := New(log, nil, limit, usable, known)
	gate, err := firstpacket.Open(d.HandlePacket)
	if err != nil {
		return nil, err
	}
	d.gate, d.reconciler = gate, desired.NewReconciler(d.onRepair, gate.Table())
	return d, nil
}

// onRepair records and logs the outcome of a repair of the gate's table.
func (d *Deferral) onRepair(table desired.Object, f desired.Outcome) {
	why := strings.Join(f.RemainingDifferences, "; ")
	d.trouble.Store(&why)
	switch {
	case why != "":
		d.log.Warn("first packets are not deferred", "why", why)
	case len(f.RepairedDifferences) > 0:
		d.log.Warn("restored what another program changed", "what", table.String())
	}
}

// Trouble describes the state that cannot be restored, or returns "".
func (d *Deferral) Trouble() string {
	if d == nil || d.trouble.Load() == nil {
		return ""
	}
	return *d.trouble.Load()
}

// Tasks returns the tasks of a Deferral from Open: itself, and the reconciler of its table.
func (d *Deferral) Tasks() []task.Task { return []task.Task{d, d.reconciler} }

// New returns a Deferral that holds g's packets for at most limit. usable reports whether a
// peer could confirm in time, and known whether the mirror already had the connection.
func New(log *slog.Logger, g Gate, limit time.Duration, usable func() bool, known func(Flow) bool) *Deferral {
	up := make(chan struct{})
	close(up)
	return &Deferral{
		log: log, gate: g, ready: up, limit: limit, canDefer: usable, isKnown: known,
		waiting: map[Flow]*heldPacket{}, recent: map[Flow]uint64{}, wake: make(chan struct{}, 1),
	}
}

// Run holds packets until ctx ends, and then releases them all.
func (d *Deferral) Run(ctx context.Context) error {
	// The time lies beyond every deadline, so this releases all packets.
	defer d.releaseExpired(time.Now().Add(2 * d.limit))
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return d.gate.Run(ctx) })
	g.Go(func() error { d.watchDeadlines(ctx); return nil })
	return g.Wait()
}

// Ready is always closed.
func (d *Deferral) Ready() <-chan struct{} { return d.ready }

func (d *Deferral) String() string { return "defer" }

// HandlePacket takes a packet that the gate holds.
func (d *Deferral) HandlePacket(p firstpacket.Packet) {
	k := Flow{p.Client, p.Target}
	if !d.canDefer() || !d.hold(k, p.ID) {
		d.passed.Add(1)
		d.accept([]uint32{p.ID})
	}
}

// hold registers packet id of k if it must wait, and reports whether it must.
func (d *Deferral) hold(k Flow, id uint32) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if h := d.waiting[k]; h != nil {
		h.ids = append(h.ids, id)
		return true
	}
	sequence, announced := d.recent[k]
	// The client may use its port again.
	delete(d.recent, k)
	if announced && sequence <= d.lastReceipt || !announced && d.isKnown(k) || len(d.waiting) >= firstpacket.MaxHeld {
		return false
	}
	h := &heldPacket{Flow: k, ids: []uint32{id}, sequence: sequence, deadline: time.Now().Add(d.limit)}
	d.waiting[k] = h
	d.byDeadline = append(d.byDeadline, h)
	if announced {
		d.awaitReceiptLocked(h)
	}
	d.deferred.Add(1)
	if len(d.waiting) == 1 {
		task.Wake(d.wake)
	}
	return true
}

// awaitReceiptLocked arranges for the receipt for h.sequence to release h. h.sequence is
// usually the highest sequence so far.
func (d *Deferral) awaitReceiptLocked(h *heldPacket) {
	i, _ := slices.BinarySearchFunc(d.bySequence, h.sequence+1, func(o *heldPacket, sequence uint64) int { return cmp.Compare(o.sequence, sequence) })
	d.bySequence = slices.Insert(d.bySequence, i, h)
}

// NoteAnnounced records that recs were announced, and that a receipt for sequence covers
// them.
func (d *Deferral) NoteAnnounced(recs []conntable.Record, sequence uint64) {
	d.mu.Lock()
	for i := range recs {
		r := &recs[i]
		if r.Deleted || r.Template || r.Protocol != source.TCP {
			continue
		}
		waits := false
		for _, target := range [...]netip.AddrPort{r.Virtual, r.Dest} {
			if h := d.waiting[Flow{r.Client, target}]; h != nil {
				waits = true
				if h.sequence == 0 {
					h.sequence = sequence
					d.awaitReceiptLocked(h)
				}
			}
		}
		if !waits && r.State == source.TCPSynRecv {
			d.rememberLocked(Flow{r.Client, r.Virtual}, sequence)
			d.rememberLocked(Flow{r.Client, r.Dest}, sequence)
		}
	}
	given := d.lastReceipt
	d.mu.Unlock()
	if given >= sequence {
		d.HandleReceipt(given)
	}
}

func (d *Deferral) rememberLocked(k Flow, sequence uint64) {
	if _, had := d.recent[k]; !had {
		if len(d.recentOrder) >= maxRecent {
			delete(d.recent, d.recentOrder[0])
			d.recentOrder = d.recentOrder[1:]
		}
		d.recentOrder = append(d.recentOrder, k)
	}
	d.recent[k] = sequence
}

// HandleReceipt handles a receipt: a peer has injected all records up to sequence.
func (d *Deferral) HandleReceipt(sequence uint64) {
	d.mu.Lock()
	d.lastReceipt = max(d.lastReceipt, sequence)
	n := 0
	for n < len(d.bySequence) && d.bySequence[n].sequence <= d.lastReceipt {
		n++
	}
	ids := d.releaseLocked(d.bySequence[:n], &d.acked)
	d.bySequence = d.bySequence[n:]
	d.mu.Unlock()
	d.accept(ids)
}

// releaseExpired releases the packets whose deadline is not after now.
func (d *Deferral) releaseExpired(now time.Time) {
	d.mu.Lock()
	n := 0
	for n < len(d.byDeadline) && (d.byDeadline[n].released || !d.byDeadline[n].deadline.After(now)) {
		n++
	}
	ids := d.releaseLocked(d.byDeadline[:n], &d.timedOut)
	d.byDeadline = d.byDeadline[n:]
	// Receipts for released packets may never arrive, so drop those packets.
	if len(d.bySequence) > 2*len(d.waiting) {
		d.bySequence = slices.DeleteFunc(d.bySequence, func(h *heldPacket) bool { return h.released })
	}
	d.mu.Unlock()
	d.accept(ids)
}

// releaseLocked marks packets as released, and returns their ids at the gate.
func (d *Deferral) releaseLocked(packets []*heldPacket, count *atomic.Uint64) (ids []uint32) {
	for _, h := range packets {
		if !h.released {
			h.released = true
			delete(d.waiting, h.Flow)
			ids = append(ids, h.ids...)
			count.Add(1)
		}
	}
	return ids
}

func (d *Deferral) accept(ids []uint32) {
	for _, id := range ids {
		if err := d.gate.Accept(id); err != nil {
			d.log.Warn("cannot release a deferred packet", "err", err)
		}
	}
}

// watchDeadlines releases packets at their deadlines until ctx ends.
func (d *Deferral) watchDeadlines(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.wake:
		case <-timer.C:
		}
		d.releaseExpired(time.Now())
		d.mu.Lock()
		if len(d.byDeadline) > 0 {
			timer.Reset(time.Until(d.byDeadline[0].deadline))
		}
		d.mu.Unlock()
	}
}

// SetTargets makes the gate hold first packets to the services and real servers of
// s.
func (d *Deferral) SetTargets(s *source.Services) error {
	targets := map[netip.AddrPort]struct{}{}
	for t := range s.Targets {
		if t.Protocol == source.TCP || t.FWMark != 0 {
			targets[t.Dest] = struct{}{}
		}
		if t.Protocol == source.TCP && t.FWMark == 0 {
			targets[t.Virtual] = struct{}{}
		}
	}
	return d.gate.SetTargets(targets)
}

// Counts returns the results so far, or nil if d is nil.
func (d *Deferral) Counts() *api.DeferCounts {
	if d == nil {
		return nil
	}
	d.mu.Lock()
	waiting := len(d.waiting)
	d.mu.Unlock()
	return &api.DeferCounts{
		Held: d.deferred.Load(), Acked: d.acked.Load(), TimedOut: d.timedOut.Load(), Passed: d.passed.Load(),
		MaxMS: d.limit.Milliseconds(), Waiting: waiting, InEffect: d.canDefer(), Dropped: d.gate.Dropped(),
	}
}

// Close closes the gate. Run must have returned.
func (d *Deferral) Close() error { return d.gate.Close() }
