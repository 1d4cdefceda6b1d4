package engine

import (
	"context"
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/syncd/deferral"
	"saru/internal/syncd/source"
)

// DeferFirstPackets makes syncd hold a new connection's first packet until a peer has the
// connection, for at most limit. Packets are held only while reportsEarly returns true, which
// must mean that the source reports a connection at its first packet. Call DeferFirstPackets
// before Run. The caller runs the result's tasks, and closes it.
func (e *Engine) DeferFirstPackets(limit time.Duration, reportsEarly func() bool) (_ *deferral.Deferral, err error) {
	usable := func() bool { return reportsEarly() && e.peerSession.HasLivePeer() }
	known := func(k deferral.Flow) bool { return e.canSYNPassAtOnce(k, limit) }
	e.deferral, err = deferral.Open(e.log, limit, usable, known)
	return e.deferral, err
}

// canSYNPassAtOnce reports whether a SYN may pass at once, because the mirror has had its
// connection for longer than limit. In any state but the three below, a SYN starts a new
// connection, which the kernel reports (net/netfilter/ipvs/ip_vs_proto_tcp.c, tcp_states).
// Under direct routing the target is the virtual address.
func (e *Engine) canSYNPassAtOnce(k deferral.Flow, limit time.Duration) bool {
	var r conntable.Record
	key := conntable.Key{Client: k.Client, Virtual: k.Target, Protocol: source.TCP}
	if e.ownership.IsProbe(&key) {
		// A probe is never announced, so no receipt would come.
		return true
	}
	return e.mirror.Lookup(key, &r) && !r.Deleted && slices.Contains([]uint16{source.TCPEstablished, source.TCPSynSent, source.TCPSynRecv}, r.State) &&
		time.Duration(e.clock.Now()-min(r.Version.Clock, e.clock.Now()))*time.Microsecond > limit
}

// sendReceipts confirms to peers that their records were injected, until ctx ends.
// It does not call Kernel.AwaitProcessed: peers ask at every flush, and AwaitProcessed would delay
// later injections.
func (e *Engine) sendReceipts(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-e.peerSession.ReceiptRequests():
			if e.toKernel.waitFlushed(ctx) != nil {
				// The context has ended.
				return nil
			}
			e.peerSession.SendReceipt(r)
		}
	}
}
