package engine

import (
	"math"
	"time"

	"saru/conntable"
)

// Two kinds of entries would expire too early after a failover. The refresh rounds renew them
// shortly before that (out_refresh.go). They read only the mirror, so this works at any size.

// renewIfDue renews the entry r and its template, if they expire within lead and should not.
func (e *Engine) renewIfDue(r *conntable.Record, lead time.Duration) {
	// A starting node knows neither who is alive nor what its kernel has.
	if !e.synced.Load() || isHandshake(r) || !r.Template && isClosingState(r.Protocol, r.State) {
		return
	}
	if !r.Template {
		e.renewTemplateOf(r, lead)
	}
	if r.Remaining <= max(lead, leadRounds*minRefreshRound) {
		e.extendIfOrphaned(r)
	}
}

// flagAdopted marks a local update of an entry that was injected. Like conntable.FlagRestored,
// it never leaves this node.
const flagAdopted uint32 = 1 << 30

// toMirrorFlags returns the flags of a local update, given those of the kernel's entry.
func toMirrorFlags(flags uint32) uint32 {
	if flags&conntable.FlagSync != 0 {
		return flags&conntable.FlagBackupMask | flagAdopted
	}
	return flags & conntable.FlagBackupMask
}

// renewTemplateOf keeps the template of the open connection r alive for more than lead. The kernel
// does that only for the connections that it scheduled itself (net/netfilter/ipvs/ip_vs_conn.c,
// ip_vs_conn_expire). After a failover, a client with one long connection, such as FTP's
// control connection, would otherwise get another real server for its next connection.
func (e *Engine) renewTemplateOf(r *conntable.Record, lead time.Duration) {
	services := e.services.Load()
	// A record that the peers gave back after a restart no longer shows who scheduled the connection.
	wasGivenBack := !e.isFromThisRun(r.Version) && !isFoundVersion(r.Version)
	wasScheduledHere := e.isFromLocalKernel(r) && !wasGivenBack && r.Flags&(flagAdopted|conntable.FlagSync) == 0
	if services == nil || len(services.PersistenceByKey) == 0 || wasScheduledHere {
		return
	}
	key, timeout, ok := services.TemplateFor(&r.Connection)
	var t conntable.Record
	if !ok || !e.mirror.Lookup(key, &t) || t.Deleted || t.Dest.Addr() != r.Dest.Addr() {
		return
	}
	if t.Remaining > max(timeout/2, lead) || e.kernelLacksServer(&t) {
		return
	}
	if !e.isResponsibleFor(r) {
		// The owner's kernel extends a template only in its last moment, and may fail just before.
		if t.Remaining <= lead && e.mirror.Extend(key, min(t.Timeout, 2*lead)) {
			e.restoreToKernel(&t)
		}
		return
	}
	seen := t.Version
	t.Version = e.clock.Next()
	t.Timeout = timeout
	t.Remaining = timeout
	t.Flags |= conntable.FlagRestored // The local kernel needs the new deadline too.
	e.announceAndInject(seen, &t)
}

// survivorsNode is the node in the versions of extendIfOrphaned. It wins every tie, so such a
// record replaces its original and nothing newer. All survivors make the same record.
const survivorsNode conntable.NodeID = math.MaxUint32

// maxReportPeriod is the longest time for which a source leaves an entry's packets unreported. It
// is also at most a quarter of the timeout.
const maxReportPeriod = time.Minute

// extendIfOrphaned extends r, once, if the director that announced it is gone. That director may
// have seen packets whose refresh it had postponed, or that its kernel had not reported. A client
// counts the time until its next keepalive from the last of those.
func (e *Engine) extendIfOrphaned(r *conntable.Record) {
	if !e.isOrphan(r) || !e.isResponsibleFor(r) {
		return
	}
	seen := r.Version
	unannounced := ceilToSeconds(r.Timeout/2 + min(r.Timeout/4, maxReportPeriod))
	// With a longer timeout the record shows no later packet. But a kernel would keep that of a
	// template for ever.
	if !r.Template {
		r.Timeout += unannounced
	}
	r.Remaining = min(r.Remaining+unannounced, r.Timeout)
	r.Version.Node = survivorsNode
	r.Flags &= conntable.FlagPeerMask
	e.announceAndInject(seen, r)
}

func (e *Engine) isOrphan(r *conntable.Record) bool {
	switch v := r.Version; {
	case v.Node == survivorsNode, v.Node == conntable.LegacyNode, isFoundVersion(v):
		return false
	case v.Node == e.selfID:
		// If only syncd has restarted, the kernel still knows the deadline.
		return !e.isFromThisRun(v) && !e.isFromLocalKernel(r)
	default:
		return !e.peerSession.IsAuthorStillUp(v)
	}
}

// announceAndInject gives r to the peers and the kernel, if the mirror still has the version seen.
func (e *Engine) announceAndInject(seen conntable.Version, r *conntable.Record) {
	r.Cookie = 0
	if e.announceIfUnchanged(seen, r) {
		e.refreshesSent.Add(1)
		e.queueForKernel(&r.Key)
	}
}
