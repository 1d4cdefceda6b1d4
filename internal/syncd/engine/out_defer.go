package engine

import (
	"context"
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/syncd/deferral"
	"saru/internal/syncd/source"
)

// DeferFirst holds first packets back, for at most limit, while early says that the
// source reports a connection at its first packet. Call it before Run. The caller
// runs the result's tasks, and closes it.
func (e *Engine) DeferFirst(limit time.Duration, early func() bool) (_ *deferral.Deferral, err error) {
	usable := func() bool { return early() && e.session.HasLivePeer() }
	known := func(k deferral.Opening) bool { return e.knows(k, limit) }
	e.deferral, err = deferral.Open(e.log, limit, usable, known)
	return e.deferral, err
}

// knows reports whether the mirror has had the connection for longer than limit. In
// any state but these three a SYN starts a new connection, which the kernel reports
// (net/netfilter/ipvs/ip_vs_proto_tcp.c, tcp_states). Under direct routing the
// target is the virtual address.
func (e *Engine) knows(k deferral.Opening, limit time.Duration) bool {
	var r conntable.Record
	key := conntable.Key{Client: k.Client, Virtual: k.Target, Protocol: source.TCP}
	if e.owner.IsProbe(&key) {
		return true // it is never announced, so no receipt would come
	}
	return e.table.Lookup(key, &r) && !r.Deleted && slices.Contains([]uint16{source.TCPEstablished, source.TCPSynSent, source.TCPSynRecv}, r.State) &&
		time.Duration(e.clock.Now()-min(r.Version.Clock, e.clock.Now()))*time.Microsecond > limit
}

// giveReceipts confirms to peers that their records were injected, until ctx ends.
// It does not call Kernel.Settle: peers ask at every flush, and Settle would delay
// later injections.
func (e *Engine) giveReceipts(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-e.session.ReceiptRequests():
			if e.toKernel.Flushed(ctx) != nil {
				return nil // ctx ended
			}
			e.session.SendReceipt(r)
		}
	}
}
