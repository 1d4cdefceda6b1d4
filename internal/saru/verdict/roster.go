package verdict

import (
	"slices"
	"time"
)

// maxForgottenNodes bounds each of a Roster's lists of nodes that are no longer expected.
const maxForgottenNodes = 64

// A Roster knows which nodes one director expects: those of cluster.join, and all that it has
// heard since its start, unless the operator has removed them. The zero Roster expects only those
// that were heard. It is not safe for concurrent use.
type Roster struct {
	// listedAddrs has the addresses of cluster.join, without this director's own.
	listedAddrs []string
	// unlistedAddrs has the addresses that a reload removed from cluster.join. The operator may
	// stop such a node before or after the reload. Once it is gone, it moves to forgotten.
	unlistedAddrs []string
	// forgotten has the nodes that were removed or renamed, until they are heard again.
	forgotten []MissingNode
}

// SetListed sets the other nodes' addresses in cluster.join. A node whose address was listed
// before, and is not now, is no longer expected. One that is newly listed is expected again.
func (r *Roster) SetListed(addrs []string) {
	isListed := func(a string) bool { return slices.Contains(addrs, a) }
	r.forgotten = slices.DeleteFunc(r.forgotten, func(n MissingNode) bool { return isListed(n.Addr) && !slices.Contains(r.listedAddrs, n.Addr) })
	r.unlistedAddrs = keepLatest(slices.DeleteFunc(slices.Concat(r.unlistedAddrs, r.listedAddrs), isListed))
	r.listedAddrs = slices.Compact(slices.Sorted(slices.Values(addrs)))
}

// Forget stops expecting a node until it is heard again. Its name or its address may be empty.
func (r *Roster) Forget(name, addr string) {
	r.forgotten = keepLatest(append(r.forgotten, MissingNode{Name: limitText(name, maxNameBytes), Addr: limitText(addr, maxNameBytes)}))
}

func keepLatest[T any](list []T) []T { return list[max(0, len(list)-maxForgottenNodes):] }

// IsExpected reports whether a node counts as missing if it is not heard.
func (r *Roster) IsExpected(name, addr string) bool {
	return !slices.Contains(r.unlistedAddrs, addr) && !slices.ContainsFunc(r.forgotten, func(n MissingNode) bool { return n.isNode(name, addr) })
}

// updateForgotten expects the nodes again that are heard, and forgets those that are gone for good.
func (r *Roster) updateForgotten(members []Member) {
	heard := slices.DeleteFunc(slices.Clone(members), func(m Member) bool { return m.isMissing() })
	for _, m := range heard {
		r.forgotten = slices.DeleteFunc(r.forgotten, func(n MissingNode) bool { return n.isNode(m.Name, m.Addr) })
	}
	// A node whose address and role another has taken was renamed, as by an upgrade from 0.1.0.
	for _, m := range members {
		isSuccessor := func(o Member) bool { return o.Addr == m.Addr && o.IsWitness == m.IsWitness }
		if m.isMissing() && m.Addr != "" && r.IsExpected(m.Name, "") && slices.ContainsFunc(heard, isSuccessor) {
			r.Forget(m.Name, "")
		}
	}
	r.unlistedAddrs = slices.DeleteFunc(r.unlistedAddrs, func(addr string) bool {
		isGone := !slices.ContainsFunc(heard, func(m Member) bool { return m.Addr == addr })
		if isGone {
			r.Forget("", addr)
		}
		return isGone
	})
}

// FindMissing returns the expected nodes that are not heard. members lists the nodes that were
// heard since the start, and rejectedAddrs the senders whose heartbeats are rejected.
func (r *Roster) FindMissing(now time.Time, members []Member, rejectedAddrs []string) (missing []MissingNode) {
	r.updateForgotten(members)
	heardWithoutAddr := 0
	for _, m := range members {
		if m.isMissing() && r.IsExpected(m.Name, m.Addr) {
			n := MissingNode{Name: m.Name, Addr: m.Addr, State: NodeUnreachable, IsWitness: m.IsWitness, Since: now.Add(-m.SinceLastHeard).Round(time.Second)}
			if m.State == stateLeft {
				n.State = NodeStopped
			}
			missing = append(missing, n)
		}
		if m.Addr == "" {
			heardWithoutAddr++
		}
	}
	var neverHeard []MissingNode
	for _, addr := range r.listedAddrs {
		if r.IsExpected("", addr) && !slices.ContainsFunc(members, func(m Member) bool { return m.Addr == addr }) {
			neverHeard = append(neverHeard, MissingNode{Addr: addr, State: NodeNeverHeard})
		}
	}
	// A member whose heartbeats come only in Ethernet frames has no known address, so it may be
	// any of the listed nodes.
	missing = append(missing, neverHeard[min(len(neverHeard), heardWithoutAddr):]...)
	for i := range missing {
		if slices.Contains(rejectedAddrs, missing[i].Addr) {
			missing[i].State = NodeRejected
		}
	}
	return missing
}
