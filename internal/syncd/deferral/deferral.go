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
	"saru/internal/base/task"
	"saru/internal/desired"
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
	"saru/ipvs/firstpacket"
)

// maxAnnouncedEarly bounds the connections that are remembered because they were announced
// before their first packet reached the PacketHolder.
const maxAnnouncedEarly = 2 * firstpacket.MaxHeld

// A PacketHolder keeps packets queued in the kernel until Accept releases them. Package
// firstpacket provides the real one.
type PacketHolder interface {
	Run(ctx context.Context) error
	Accept(id uint32) error
	SetTargets(targets map[netip.AddrPort]struct{}) error
	Dropped() uint64
	Close() error
}

// A Deferral holds each new connection's first packet until a peer has confirmed the
// connection, or maxDelay has passed. It implements task.Task.
type Deferral struct {
	log      *slog.Logger
	maxDelay time.Duration
	holder   PacketHolder

	// reconciler repairs the nftables table that queues first packets, if another program
	// changes it. It runs as a task of its own.
	reconciler *desired.Reconciler
	// repairFailure describes why the nftables table could not be repaired, or is empty.
	repairFailure atomic.Pointer[string]

	// canDefer reports whether a peer could confirm a connection in time. isAlreadyMirrored
	// reports whether the mirror had a flow before its packet came.
	canDefer          func() bool
	isAlreadyMirrored func(Flow) bool

	mu         sync.Mutex
	heldByFlow map[Flow]*heldPacket
	// heldByDeadline has the held packets in order of arrival, and thus of deadline. A packet
	// that a receipt has released stays until it is first in the list.
	heldByDeadline []*heldPacket
	// heldBySequence holds the packets that wait for a receipt, in order of sequence.
	heldBySequence []*heldPacket
	// earlySequenceByFlow has the sequences of announced connections whose packet has not arrived yet.
	earlySequenceByFlow map[Flow]uint64
	// earlyFlowsByAge lists the keys of recent, oldest first.
	earlyFlowsByAge []Flow
	// highestConfirmedSequence is the highest sequence number up to which a peer has confirmed
	// that it injected our records.
	highestConfirmedSequence uint64
	deadlineChanged          chan struct{}
	// ready is always closed.
	ready chan struct{}

	packetsHeld, releasedByReceipt, releasedByTimeout, passedWithoutHolding atomic.Uint64
}

// A Flow identifies a connection by its first packet's source and destination.
type Flow struct{ Client, Target netip.AddrPort }

// A heldPacket is a connection's first packet that waits in the kernel's queue.
type heldPacket struct {
	Flow
	// packetIDs are the kernel queue's IDs of the packet and its retransmissions.
	packetIDs []uint32
	// sequence is the sequence number under which the connection was announced, or 0 until it
	// is. A peer's receipt for that number releases the packet.
	sequence   uint64
	deadline   time.Time
	isReleased bool
}

// Open is like New, but holds real packets in the kernel (package firstpacket). The caller
// must run Tasks.
func Open(log *slog.Logger, limit time.Duration, usable func() bool, known func(Flow) bool) (*Deferral, error) {
	d := New(log, nil, limit, usable, known)
	gate, err := firstpacket.Open(d.HandlePacket)
	if err != nil {
		return nil, err
	}
	d.holder, d.reconciler = gate, desired.NewReconciler(d.onTableRepair, gate.Table())
	return d, nil
}

// onTableRepair records and logs the outcome of a repair of the nftables table that queues
// first packets.
func (d *Deferral) onTableRepair(table desired.Object, f desired.Outcome) {
	why := strings.Join(f.RemainingDifferences, "; ")
	d.repairFailure.Store(&why)
	switch {
	case why != "":
		d.log.Warn("first packets are not deferred", "why", why)
	case len(f.RepairedDifferences) > 0:
		d.log.Warn("restored what another program changed", "what", table.String())
	}
}

// RepairFailure describes why the nftables table that queues first packets cannot be restored,
// or returns "".
func (d *Deferral) RepairFailure() string {
	if d == nil || d.repairFailure.Load() == nil {
		return ""
	}
	return *d.repairFailure.Load()
}

// Tasks returns the tasks of a Deferral from Open: itself, and the reconciler of its table.
func (d *Deferral) Tasks() []task.Task { return []task.Task{d, d.reconciler} }

// New returns a Deferral that holds g's packets for at most limit. usable reports whether a
// peer could confirm in time, and known whether the mirror already had the connection.
func New(log *slog.Logger, g PacketHolder, limit time.Duration, usable func() bool, known func(Flow) bool) *Deferral {
	up := make(chan struct{})
	close(up)
	return &Deferral{
		log: log, holder: g, ready: up, maxDelay: limit, canDefer: usable, isAlreadyMirrored: known,
		heldByFlow: map[Flow]*heldPacket{}, earlySequenceByFlow: map[Flow]uint64{}, deadlineChanged: make(chan struct{}, 1),
	}
}

// Run holds packets until ctx ends, and then releases them all.
func (d *Deferral) Run(ctx context.Context) error {
	// The time lies beyond every deadline, so this releases all packets.
	defer d.releaseExpired(time.Now().Add(2 * d.maxDelay))
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return d.holder.Run(ctx) })
	g.Go(func() error { d.watchDeadlines(ctx); return nil })
	return g.Wait()
}

// Ready returns a closed channel, because a Deferral needs no time to start.
func (d *Deferral) Ready() <-chan struct{} { return d.ready }

func (d *Deferral) String() string { return "defer" }

// HandlePacket takes a first packet that the kernel has queued. It keeps the packet waiting
// for a peer's receipt, or releases it at once if waiting is needless or useless.
func (d *Deferral) HandlePacket(p firstpacket.Packet) {
	k := Flow{p.Client, p.Target}
	if !d.canDefer() || !d.holdIfNeeded(k, p.ID) {
		d.passedWithoutHolding.Add(1)
		d.acceptPackets([]uint32{p.ID})
	}
}

// holdIfNeeded registers packet id of k if it must wait, and reports whether it must.
func (d *Deferral) holdIfNeeded(k Flow, id uint32) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if h := d.heldByFlow[k]; h != nil {
		h.packetIDs = append(h.packetIDs, id)
		return true
	}
	sequence, announced := d.earlySequenceByFlow[k]
	// Forget the announcement, because a later connection from the same client port needs its
	// own.
	delete(d.earlySequenceByFlow, k)
	isConfirmed := announced && sequence <= d.highestConfirmedSequence
	isMirrored := !announced && d.isAlreadyMirrored(k)
	if isConfirmed || isMirrored || len(d.heldByFlow) >= firstpacket.MaxHeld {
		return false
	}
	h := &heldPacket{Flow: k, packetIDs: []uint32{id}, sequence: sequence, deadline: time.Now().Add(d.maxDelay)}
	d.heldByFlow[k] = h
	d.heldByDeadline = append(d.heldByDeadline, h)
	if announced {
		d.addToReceiptQueueLocked(h)
	}
	d.packetsHeld.Add(1)
	if len(d.heldByFlow) == 1 {
		task.Wake(d.deadlineChanged)
	}
	return true
}

// addToReceiptQueueLocked inserts h into heldBySequence, so that the receipt for h.sequence
// releases it. h.sequence is usually the highest sequence so far.
func (d *Deferral) addToReceiptQueueLocked(h *heldPacket) {
	i, _ := slices.BinarySearchFunc(d.heldBySequence, h.sequence+1, func(o *heldPacket, sequence uint64) int { return cmp.Compare(o.sequence, sequence) })
	d.heldBySequence = slices.Insert(d.heldBySequence, i, h)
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
			if h := d.heldByFlow[Flow{r.Client, target}]; h != nil {
				waits = true
				if h.sequence == 0 {
					h.sequence = sequence
					d.addToReceiptQueueLocked(h)
				}
			}
		}
		if !waits && r.State == source.TCPSynRecv {
			d.noteAnnouncedEarlyLocked(Flow{r.Client, r.Virtual}, sequence)
			d.noteAnnouncedEarlyLocked(Flow{r.Client, r.Dest}, sequence)
		}
	}
	given := d.highestConfirmedSequence
	d.mu.Unlock()
	if given >= sequence {
		d.HandleReceipt(given)
	}
}

func (d *Deferral) noteAnnouncedEarlyLocked(k Flow, sequence uint64) {
	if _, had := d.earlySequenceByFlow[k]; !had {
		if len(d.earlyFlowsByAge) >= maxAnnouncedEarly {
			delete(d.earlySequenceByFlow, d.earlyFlowsByAge[0])
			d.earlyFlowsByAge = d.earlyFlowsByAge[1:]
		}
		d.earlyFlowsByAge = append(d.earlyFlowsByAge, k)
	}
	d.earlySequenceByFlow[k] = sequence
}

// HandleReceipt handles a receipt: a peer has injected all records up to sequence.
func (d *Deferral) HandleReceipt(sequence uint64) {
	d.mu.Lock()
	d.highestConfirmedSequence = max(d.highestConfirmedSequence, sequence)
	n := 0
	for n < len(d.heldBySequence) && d.heldBySequence[n].sequence <= d.highestConfirmedSequence {
		n++
	}
	ids := d.releaseLocked(d.heldBySequence[:n], &d.releasedByReceipt)
	d.heldBySequence = d.heldBySequence[n:]
	d.mu.Unlock()
	d.acceptPackets(ids)
}

// releaseExpired releases the packets whose deadline is not after now.
func (d *Deferral) releaseExpired(now time.Time) {
	d.mu.Lock()
	n := 0
	for n < len(d.heldByDeadline) && (d.heldByDeadline[n].isReleased || !d.heldByDeadline[n].deadline.After(now)) {
		n++
	}
	ids := d.releaseLocked(d.heldByDeadline[:n], &d.releasedByTimeout)
	d.heldByDeadline = d.heldByDeadline[n:]
	// Receipts for released packets may never arrive, so drop those packets.
	if len(d.heldBySequence) > 2*len(d.heldByFlow) {
		d.heldBySequence = slices.DeleteFunc(d.heldBySequence, func(h *heldPacket) bool { return h.isReleased })
	}
	d.mu.Unlock()
	d.acceptPackets(ids)
}

// releaseLocked marks packets as released, adds them to count, and returns the IDs to pass to
// acceptPackets.
func (d *Deferral) releaseLocked(packets []*heldPacket, count *atomic.Uint64) (ids []uint32) {
	for _, h := range packets {
		if !h.isReleased {
			h.isReleased = true
			delete(d.heldByFlow, h.Flow)
			ids = append(ids, h.packetIDs...)
			count.Add(1)
		}
	}
	return ids
}

func (d *Deferral) acceptPackets(ids []uint32) {
	for _, id := range ids {
		if err := d.holder.Accept(id); err != nil {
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
		case <-d.deadlineChanged:
		case <-timer.C:
		}
		d.releaseExpired(time.Now())
		d.mu.Lock()
		if len(d.heldByDeadline) > 0 {
			timer.Reset(time.Until(d.heldByDeadline[0].deadline))
		}
		d.mu.Unlock()
	}
}

// SetTargets makes the kernel queue the first packets that go to the TCP services and real
// servers of s.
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
	return d.holder.SetTargets(targets)
}

// Counts returns how many packets were held, released and passed so far, or nil if d is nil.
func (d *Deferral) Counts() *api.DeferCounts {
	if d == nil {
		return nil
	}
	d.mu.Lock()
	waiting := len(d.heldByFlow)
	d.mu.Unlock()
	return &api.DeferCounts{
		Held: d.packetsHeld.Load(), ReleasedByReceipt: d.releasedByReceipt.Load(), ReleasedByTimeout: d.releasedByTimeout.Load(), PassedWithoutHolding: d.passedWithoutHolding.Load(),
		MaxDelayMS: d.maxDelay.Milliseconds(), HeldNow: waiting, InEffect: d.canDefer(), DroppedByKernel: d.holder.Dropped(),
	}
}

// Close stops the kernel from queueing first packets. Run must have returned.
func (d *Deferral) Close() error { return d.holder.Close() }
