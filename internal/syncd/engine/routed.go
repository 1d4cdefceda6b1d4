package engine

import (
	"net/netip"
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
)

// Behind routers that spread flows, a connection's next packet may reach any director, and none
// of them knows which. The last announcer is then no owner: the flow may have moved on and be
// idle. So for routed addresses:
//
//   - An open connection ends only by a packet or by its timeout. An entry that leaves a
//     kernel early is lost (lost.go), even if no director has its real server.
//   - Of two records, the one with the later packet wins. Versions say that too, except where
//     refreshes were suppressed.
//   - A connection waits for no poll of the services.
//   - A UDP flow waits for no window.

// isRouted reports whether saru has ever reported k's virtual address as routed. The template
// of a firewall mark has no virtual address, and counts as routed if any address is.
func (e *Engine) isRouted(k *conntable.Key) bool {
	isTemplateOfMark := k.Template && k.Protocol == 0
	return e.ownership.IsRouted(k.Virtual.Addr()) || isTemplateOfMark && e.ownership.HasRoutedShare()
}

// keepIfUsedLater handles a peer's record r that outranks a local update by version, although
// the connection was used here after r. That happens after a cut, and r would shorten the
// entry or change its real server. keepIfUsedLater announces the local record again with the
// time of its last packet as version, and reports whether r must be dropped. now is the clock's
// reading.
func (e *Engine) keepIfUsedLater(r *conntable.Record, now uint64) bool {
	// Nearly all records are too young for a local packet to be clearly newer.
	if r.Version.Clock+uint64(deadlineTolerance/time.Microsecond) >= now || r.Template || r.Version.Node == e.selfID || !e.isRouted(&r.Key) {
		return false
	}
	// The entries have not aged during a pause, so their last packets seem later than they were.
	if e.hasJustWoken() {
		return false
	}
	var own conntable.Record
	for e.mirror.Lookup(r.Key, &own) && !own.Deleted && e.isOwnUpdate(own.Version) &&
		r.Version.Compare(own.Version) > 0 && sawPacketAfter(now, &own.Connection, own.Remaining, lastUseClock(now, r)) {
		seen := own.Version
		own.Version = e.backdatedVersion(r.Version, now, own.Timeout, own.Remaining)
		if e.announceIfUnchanged(seen, &own) {
			e.peerRecordsRejected.Add(1)
			return true
		}
	}
	return false
}

// lookForServerOf has the services read at once if r is routed, because its real server may
// have been added since the last reading. readServicesOften limits the cost.
func (e *Engine) lookForServerOf(r *conntable.Record) {
	if e.isRouted(&r.Key) {
		task.Wake(e.serviceWatch.readRequests)
	}
}

// noteUrgentFlows records whether a routed UDP service depends on the mirror. A flow's second
// datagram may reach another director, as fragments do. IPVS schedules it anew unless the record is
// there, and no guard can bridge that. So records then travel as fast as in a quiet cluster.
func (e *Engine) noteUrgentFlows() {
	s := e.services.Load()
	isRouted := func(a netip.Addr) bool { return !a.IsValid() || e.ownership.IsRouted(a) }
	e.hasUrgentFlows.Store(s != nil && e.ownership.HasRoutedShare() && slices.ContainsFunc(s.UDPAddrsNeedingRecords, isRouted))
}
