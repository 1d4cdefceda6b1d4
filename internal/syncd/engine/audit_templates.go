package engine

import (
	"saru/conntable"
	"saru/internal/syncd/source"
)

// renewTemplate keeps the template of an open, injected connection alive. The kernel does
// that only for the connections that it scheduled itself (net/netfilter/ipvs/ip_vs_conn.c,
// ip_vs_conn_expire). After a failover a client with one long connection, such as FTP's
// control connection, would otherwise meet another real server with its next one.
func (a *audit) renewTemplate(k *source.Entry, r *conntable.Record) {
	e := a.e
	services := e.services.Load()
	if services == nil || len(services.Persistent) == 0 || !k.Synced || k.Template || r.Deleted || closing(r.Protocol, r.State) {
		return
	}
	key, timeout, ok := services.TemplateFor(&r.Connection)
	var t conntable.Record
	if !ok || !e.table.Lookup(key, &t) || t.Deleted || t.Dest.Addr() != r.Dest.Addr() {
		return
	}
	if t.Remaining > timeout/2+a.interval || e.lacksServer(&t) || !e.speaksFor(r) {
		return
	}
	seen := t.Version
	t.Version, t.Timeout, t.Remaining, t.Cookie = e.clock.Next(), timeout, timeout, 0
	t.Flags |= conntable.FlagRestored // The local kernel needs the new deadline too.
	if e.announceAgain(seen, &t) {
		e.refreshed.Add(1)
		e.queueForKernel(&key)
	}
}
