package engine

import (
	"context"
	"net/netip"
	"time"

	"saru/membership"
)

// Discovered records the address of a member's heartbeat socket.
func (e *Engine) Discovered(ctx context.Context, name string, at netip.AddrPort) {
	e.post(ctx, func(time.Duration) { e.learn(membership.ID(name), at) })
}

// NameConflict records another machine with this node's name. It never blocks.
func (e *Engine) NameConflict(at netip.AddrPort) {
	e.postNow(func(time.Duration) { e.reject(nil, at, "", whyClone) })
}

// AddressConflict records that another host claims a virtual address. It never blocks.
func (e *Engine) AddressConflict() {
	e.postNow(e.conflict)
}

// PingOK records that a ping node has answered.
func (e *Engine) PingOK(ctx context.Context) {
	e.post(ctx, func(now time.Duration) { e.core.PingOK(now) })
}

// Pinged records a reply to Config.OnPing.
func (e *Engine) Pinged(ctx context.Context, n uint64) {
	e.post(ctx, func(now time.Duration) { e.core.Pinged(now, n) })
}

// SetReach records how many ping nodes answer.
func (e *Engine) SetReach(ctx context.Context, nodes int) {
	e.post(ctx, func(now time.Duration) { e.core.SetReach(now, nodes) })
}

// CountDrops counts n messages that another socket dropped, for the status.
func (e *Engine) CountDrops(ctx context.Context, why error, n uint64) {
	e.post(ctx, func(time.Duration) { e.drops[why] += n })
}
