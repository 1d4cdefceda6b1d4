package engine

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/saru/lease/foreign"
	"saru/membership"
)

// A firstJoinHold keeps a starting director out while package foreign says so. That package acts on
// signs without a key, so the hold ends for good when the director has joined or has a verified peer.
type firstJoinHold struct {
	// isPossible is set from the start until the hold has ended for good.
	isPossible bool
	isOn       bool
}

// HoldFirstJoin sets whether this director must stay out. It has no effect once the director has
// joined, or has had a verified peer.
func (e *Engine) HoldFirstJoin(ctx context.Context, on bool) {
	e.queueCall(ctx, func(now time.Duration) {
		e.endFirstJoinHoldIfDue(now)
		e.firstJoin.isOn = on && e.firstJoin.isPossible
		e.updateJoinGate(now)
	})
}

// endFirstJoinHoldIfDue runs in each turn.
func (e *Engine) endFirstJoinHoldIfDue(now time.Duration) {
	if !e.firstJoin.isPossible {
		return
	}
	state := e.core.State()
	hasJoined := state != membership.Joining && state != membership.Fenced
	// A snapshot allocates, so it is taken only when a peer is heard.
	if hasJoined || e.core.PunctualPeers() > 0 && e.core.Snapshot(now).Have > 1 {
		e.firstJoin = firstJoinHold{}
		e.updateJoinGate(now)
	}
}

// A firstJoinYield lets another director join first, and so get the share: see Config.YieldsFirstJoin.
type firstJoinYield struct {
	isOn                    bool
	couldJoinSince, maxWait time.Duration
}

// yieldMargin is how much later than this director the other one may have started. That one then listens for a lease.
const yieldMargin = 2 * time.Second

func (e *Engine) isYielding() bool { return e.yield.isOn && e.core.PunctualPeers() > 0 }

// endYieldIfDue runs in each turn.
func (e *Engine) endYieldIfDue(now time.Duration) {
	if !e.yield.isOn {
		return
	}
	hasOwner := slices.ContainsFunc(e.holdings, func(h membership.Holding) bool { return !h.Open.Empty() })
	e.yield.isOn = !hasOwner && now-e.yield.couldJoinSince < e.yield.maxWait
	e.updateJoinGate(now)
}

// updateJoinGate tells the core whether a director that is joining may take buckets. It may not
// before syncd was polled once.
func (e *Engine) updateJoinGate(now time.Duration) {
	rule := e.faults.Fitness().JoinRule
	if e.addressComparison.awaitedDirector != "" {
		rule = max(rule, fault.JoinIfAlone)
	}
	if e.firstJoin.isOn || !e.wasSyncdPolled {
		rule = fault.JoinNever
	}
	if rule == fault.JoinNever {
		// The other director is likely to wait for its trackers too.
		e.yield.couldJoinSince = now
	} else if e.isYielding() {
		rule = fault.JoinNever
	}
	e.core.SetGate(now, rule == fault.JoinAlways, rule != fault.JoinNever)
}

// firstJoinHoldReason returns why the hold keeps this director out, or "".
func (e *Engine) firstJoinHoldReason() string {
	if e.isYielding() {
		return "waiting for the director that was keepalived's MASTER"
	}
	if !e.firstJoin.isOn {
		return ""
	}
	for _, source := range []fault.Source{fault.SourceForeignCluster, fault.SourceForeignDirector} {
		if f := e.faults.Get(source, ""); f.IsActive() {
			return f.Message
		}
	}
	return "listening for others"
}

// ForeignView returns what package foreign needs to know of the other nodes.
func (e *Engine) ForeignView(ctx context.Context) (foreign.View, error) {
	return queryEngine(ctx, e, func(now time.Duration) foreign.View {
		view := foreign.View{CanBeHeld: e.firstJoin.isPossible, HearsForeignHeartbeats: now < e.hearsOtherClusterUntil}
		for _, m := range e.core.Snapshot(now).Members[1:] {
			view.HearsPeer = view.HearsPeer || m.Heard
			// A peer that is only heard may lack this director's key: it never gets past joining.
			if m.Heard && m.State != membership.Joining.String() && !view.CanBeHeld {
				view.Members = append(view.Members, e.addrsByPeer[m.Node].udpAddr.Addr())
			}
		}
		for _, sender := range e.rejectedPeers.recent(now) {
			view.HearsForeignHeartbeats = view.HearsForeignHeartbeats || sender.RejectionReason != reasonDuplicateName
			if addr, err := netip.ParseAddr(sender.SourceAddr); err == nil && sender.RejectionReason == reasonOtherCluster {
				view.OtherShares = append(view.OtherShares, addr)
			}
		}
		return view
	})
}
