package engine

import (
	"iter"
	"slices"

	"saru/conntable"
	"saru/internal/syncd/source"
)

// A connection's real server may change after it was injected. The kernel ignores such a
// record if it is inactive, as all UDP records are: the kernel takes the record for the last
// update of a replaced connection (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_proc_conn). So syncd
// first injects an active copy, which replaces the entry, and then the true state. The
// mirror's entry is marked for this (conntable.Table.NoteMove), so any number of connections
// may change their server.

// noteServerChange marks the mirror's entry if the peer's record r changed its real server, so
// that the injection replaces the kernel's entry. That includes an entry that was deleted: the
// kernel may still have it, because the sync threads delete by setting a timeout of one
// second.
func (e *Engine) noteServerChange(r *conntable.Record, res *conntable.Result) {
	if res.Outcome != conntable.Updated || res.Prev.SameTo || r.Deleted || r.Template {
		return
	}
	if canChangeServer(&r.Key) || res.Prev.Deleted || isClosingState(r.Protocol, res.Prev.State) {
		e.mirror.NoteMove(r.Key)
	}
}

// canChangeServer reports whether a record with key k and the flag "inactive" should replace a
// kernel entry that has another real server. For TCP and SCTP it should not, because the
// record may be a late update of an earlier connection from the same port. For those the audit
// decides, unless the entry was closing and the client has evidently used its port again.
func canChangeServer(k *conntable.Key) bool {
	return !k.Template && k.Protocol != source.TCP && k.Protocol != source.SCTP
}

// injectedKeys yields the mirror's key of each connection in conns, and whether its real
// server changed. Such a connection is in conns twice.
func injectedKeys(conns []conntable.Connection) iter.Seq2[conntable.Key, bool] {
	return func(yield func(conntable.Key, bool) bool) {
		for i := 0; i < len(conns); i++ {
			k := source.MirrorKey(&conns[i])
			moved := i+1 < len(conns) && isSameConn(&conns[i], &conns[i+1])
			if moved {
				i++
			}
			if !yield(k, moved) {
				return
			}
		}
	}
}

// isSameConn reports whether a and b, in the kernel's form, have one key in the mirror.
func isSameConn(a, b *conntable.Connection) bool {
	return a.Client == b.Client && source.MirrorKey(a) == source.MirrorKey(b)
}

// appendForKernel appends r to conns in the kernel's form. If its real server has changed and
// r is inactive, an active copy goes first, because only that replaces the kernel's entry.
func appendForKernel(conns []conntable.Connection, r *conntable.Record, moved bool) []conntable.Connection {
	conns = slices.Grow(conns, 2)[:len(conns)+1]
	c := &conns[len(conns)-1]
	convertForKernel(c, r)
	if moved && c.Flags&conntable.FlagInactive != 0 {
		conns = append(conns, *c)
		c.Flags &^= conntable.FlagInactive
	}
	return conns
}
