package engine

import (
	"net/netip"
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
)

const (
	// legacyLag is how old a legacy record may be on arrival.
	legacyLag = conntable.LegacyLag

	// A legacy director reports a busy connection many times a second. A refresh is
	// passed on only if it extends the deadline by legacyMinExtension, or by half the
	// timeout.
	legacyMinExtension = 30 * time.Second

	// Legacy directors can send any timeout. Longer ones are cut to these.
	legacyMaxTimeout         = 24 * time.Hour
	legacyMaxTemplateTimeout = 31 * 24 * time.Hour
)

// legacyTemplateTimeout is the kernel's default for a template that arrives without
// a timeout (ip_vs_sync.c, ip_vs_proc_conn: 3 * 60 * HZ).
const legacyTemplateTimeout = 3 * time.Minute

// Receive checks and merges a legacy director's record. It does not retain c.
func (b *Bridge) Receive(c *conntable.Connection) {
	r := conntable.Record{Connection: *c}
	if !normalizeLegacyRecord(&r) {
		b.droppedInvalid.Add(1)
		return
	}
	source.ToMirrorForm(&r.Connection)
	if !b.e.checkFilter(c) {
		return
	}
	if !b.localServices.has(b.e.services.Load(), c) {
		b.droppedUnknownService.Add(1)
		return
	}
	var have conntable.Record
	switch found := b.e.table.Lookup(r.Key, &have); {
	case found && isRepetition(&have, &r):
		b.droppedKnown.Add(1)
		return
	case !found && b.e.mirrorSize() >= b.e.table.Limit()/10*9:
		// The last tenth of the mirror is reserved for authenticated records.
		b.droppedFull.Add(1)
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
	if b.e.isContested(r, &old) {
		b.droppedServedHere.Add(1)
		return
	}
	res := b.e.table.Apply(r, conntable.ToKernel|conntable.ToPeers)
	if b.e.tracer.IsActive() {
		b.e.tracer.TraceMerge(api.PathFromLegacy, r, &res)
	}
	switch res.Outcome {
	case conntable.Added, conntable.Updated:
		b.merged.Add(1)
	case conntable.Stale, conntable.Same:
		b.droppedOlder.Add(1)
	case conntable.Full:
		b.droppedFull.Add(1)
	}
	if r.Template && res.Outcome == conntable.Updated && have.Dest != r.Dest && !b.e.isServedHere(r) {
		b.e.replaceTemplate(have.Connection)
	}
	b.e.noteServerChange(r, &res)
	if b.e.dequeueIfRedundant(r, &res) {
		res.Queued &^= conntable.ToKernel
	}
	b.e.enqueue(res)
}

// normalizeLegacyRecord normalises a legacy record's flags and timeout, and reports whether
// the record is valid.
func normalizeLegacyRecord(r *conntable.Record) bool {
	r.Flags &= conntable.FlagBackupMask
	if r.Flags&conntable.FlagFwdMask > conntable.FlagFwdBypass {
		// The forwarding method is unknown.
		return false
	}
	if shadowsValidTemplate(&r.Connection) {
		return false
	}
	longest := legacyMaxTimeout
	if r.Template {
		longest = legacyMaxTemplateTimeout
	}
	if r.Timeout == 0 {
		r.Timeout = legacyDefaultTimeout(r)
	}
	r.Timeout = min(r.Timeout, longest)
	r.Remaining = r.Timeout
	return true
}

// legacyDefaultTimeout returns the kernel's default for a record without a timeout.
func legacyDefaultTimeout(r *conntable.Record) time.Duration {
	if r.Template {
		return legacyTemplateTimeout
	}
	if t := source.DefaultTimeout(r.Protocol, r.State); t > 0 {
		return t
	}
	return fallbackTimeout
}

// isRepetition reports whether r adds nothing to the mirror's record have (see
// legacyMinExtension).
func isRepetition(have, r *conntable.Record) bool {
	return !have.Deleted && have.Version.Node == conntable.LegacyNode && have.Dest == r.Dest && have.State == r.State &&
		have.Flags&conntable.FlagBackupMask == r.Flags && have.Seq == nil && r.Seq == nil &&
		have.Remaining > r.Remaining-min(legacyMinExtension, r.Remaining/2)
}

// legacyServices caches the addresses and marks of the local services. Legacy
// records are not authenticated, so they must not make this director forward to
// destinations outside its configuration.
type legacyServices struct {
	builtFrom *source.Services
	vips      map[netip.Addr]struct{}
	dests     map[netip.Addr]struct{}
	fwmarks   map[uint32]struct{}
}

// has reports whether c's service and real server are configured here. Ports are
// not compared, because FTP data connections and templates do not have the
// service's port.
func (k *legacyServices) has(now *source.Services, c *conntable.Connection) bool {
	if now == nil {
		return false
	}
	if now != k.builtFrom {
		k.rebuild(now)
	}
	if _, ok := k.dests[c.Dest.Addr()]; !ok {
		return false
	}
	if _, ok := k.vips[c.Virtual.Addr()]; ok {
		return true
	}
	mark := source.MarkOf(c)
	_, ok := k.fwmarks[mark]
	return ok && mark != 0
}

func (k *legacyServices) rebuild(now *source.Services) {
	*k = legacyServices{now, map[netip.Addr]struct{}{}, map[netip.Addr]struct{}{}, map[uint32]struct{}{}}
	for t := range now.Targets {
		k.dests[t.Dest.Addr()] = struct{}{}
		if t.FWMark != 0 {
			k.fwmarks[t.FWMark] = struct{}{}
		} else {
			k.vips[t.Virtual.Addr()] = struct{}{}
		}
	}
}
