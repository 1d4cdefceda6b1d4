package gossip

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"saru/internal/task"
)

// rejoinEvery is how often missing members are joined again: memberlist does
// not heal a partition by itself.
const rejoinEvery = time.Second

// These constants equal those of package membership, which checkd must not link.
const (
	maxNameLen   = 63 // bytes
	maxMembers   = 16
	stateJoining = "joining"
	stateLeft    = "left"
)

// A Listener receives gossip's findings. *engine.Engine is one.
type Listener interface {
	// Discovered reports the address of a member's heartbeat socket.
	Discovered(ctx context.Context, name string, at netip.AddrPort)
	// NameConflict reports another machine with this node's name. It must not block.
	NameConflict(at netip.AddrPort)
}

// A Node is this member of the gossip. It is a task.
type Node struct {
	name     string // of this node
	log      *slog.Logger
	list     *memberlist.Memberlist
	net      *gossipNet
	bind     netip.AddrPort
	ring     *memberlist.Keyring
	purpose  string // of its keys
	listener Listener
	up       chan struct{}
	wake     chan struct{} // events are queued
	pacer    *pacer
	punctual atomic.Int64 // see SetPunctual

	mu         sync.Mutex
	seeds      []netip.AddrPort
	own        meta
	changed    bool // own, since it was last announced
	announcing bool // a call of announce is handing own to memberlist
	events     []memberlist.NodeEvent
	peers      map[string]Peer
	ever       map[string]netip.AddrPort // members seen and not said farewell by
	joining    map[string]bool           // addresses
}

// Ready is closed when members are looked for.
func (g *Node) Ready() <-chan struct{} { return g.up }

func (g *Node) String() string { return "gossip" }

// Run contacts missing members until ctx ends, and passes members' addresses to the
// listener.
func (g *Node) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	close(g.up)
	for ctx.Err() == nil {
		for _, at := range g.missing() {
			// A join may wait for a dead node's address; events, the other joins and
			// the end must not wait for all of them, one after the other.
			wg.Go(func() { g.join(at) })
		}
		select {
		case <-ctx.Done():
		case <-g.wake:
			for _, ev := range g.dequeue() {
				g.handle(ctx, ev)
			}
		case <-time.After(task.UntilRound(rejoinEvery)):
		}
	}
	return nil
}

// missing returns the addresses of the seeds and former members that are not
// there. They are being joined until join has returned for them.
func (g *Node) missing() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var out []string
	for _, a := range slices.Concat(g.seeds, values(g.ever)) {
		at := netip.AddrPortFrom(a.Addr(), a.Port()+1)
		there := slices.ContainsFunc(values(g.peers), func(p Peer) bool { return p.Addr == at })
		if text := a.String(); !there && !g.joining[text] {
			g.joining[text] = true
			out = append(out, text)
		}
	}
	return out
}

// knows reports whether a member has that address, had it, or is to have it.
func (g *Node) knows(a netip.Addr) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.seeds {
		if s.Addr() == a {
			return true
		}
	}
	for _, e := range g.ever {
		if e.Addr() == a {
			return true
		}
	}
	return false
}

func (g *Node) join(at string) {
	if _, err := g.list.Join([]string{at}); err != nil {
		g.log.Debug("join", "missing", at, "err", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.joining, at)
}

func values[K comparable, V any](m map[K]V) []V { return slices.Collect(maps.Values(m)) }

func (g *Node) handle(ctx context.Context, ev memberlist.NodeEvent) {
	n := ev.Node
	if n.Name == g.name || len(n.Name) > maxNameLen {
		return
	}
	if ev.Event == memberlist.NodeLeave {
		g.gone(n.Name)
		return
	}
	addr, _ := netip.AddrFromSlice(n.Addr)
	var m meta
	if err := json.Unmarshal(n.Meta, &m); err != nil || m.Port == 0 || !addr.Unmap().Is4() {
		g.log.Warn("gossip: cannot read a member's metadata", "member", n.Name, "addr", addr, "err", err)
		return
	}
	at := netip.AddrPortFrom(addr.Unmap(), m.Port)
	if ev.Event == memberlist.NodeJoin {
		g.log.Info("gossip: member joined", "member", n.Name, "addr", at)
	}
	g.here(n.Name, netip.AddrPortFrom(addr.Unmap(), n.Port), Peer{n.Name, at, m.Role, m.Weight, m.State, m.Version, m.Wants, m.MAC, m.InsideMAC, m.Flooded, m.Probes, m.Requests, m.Resources})
	g.listener.Discovered(ctx, n.Name, at)
}

// gone removes a member. Unless it announced that it left, Run keeps contacting it.
// memberlist reports a leave and a failure alike.
func (g *Node) gone(name string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	left := g.peers[name].State == stateLeft
	delete(g.peers, name)
	if left {
		delete(g.ever, name)
	}
	g.log.Info("gossip: member gone", "member", name, "left", left)
}

// maxEver bounds the former members that are looked for.
const maxEver = 4 * maxMembers

// here records a member's metadata and gossip address. A full table evicts former
// members.
func (g *Node) here(name string, at netip.AddrPort, p Peer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.peers[name] = p
	_, known := g.ever[name]
	if !known && len(g.ever) >= maxEver {
		maps.DeleteFunc(g.ever, func(name string, _ netip.AddrPort) bool { _, there := g.peers[name]; return !there })
	}
	if known || len(g.ever) < maxEver {
		g.ever[name] = at
	}
}

// Members returns the other members, by name.
func (g *Node) Members() map[string]Peer {
	g.mu.Lock()
	defer g.mu.Unlock()
	return maps.Clone(g.peers)
}

// SetState announces this node's state.
func (g *Node) SetState(state string) { g.announce(func(m *meta) { m.State = state }) }

// NotifyConflict hears of two machines with one name. If it is this node's, the
// other sends no heartbeats while this one serves, and is known from here only.
func (g *Node) NotifyConflict(existing, other *memberlist.Node) {
	if a, ok := netip.AddrFromSlice(other.Addr); ok && existing.Name == g.name {
		g.listener.NameConflict(netip.AddrPortFrom(a.Unmap(), other.Port))
	}
}

// SetWeight announces this node's weight.
func (g *Node) SetWeight(weight int) { g.announce(func(m *meta) { m.Weight = weight }) }

// SetFlooded announces how much flooded traffic this node has received.
func (g *Node) SetFlooded(f Flooded) { g.announce(func(m *meta) { m.Flooded = f }) }

// SetProbes announces this node's probe results.
func (g *Node) SetProbes(text string) { g.announce(func(m *meta) { m.Probes = text }) }

// SetResources announces whether this node runs the resources of [notify].
func (g *Node) SetResources(running bool) { g.announce(func(m *meta) { m.Resources = running }) }

// WithResources returns the other members that run the resources.
func (g *Node) WithResources() []string { return g.names(func(p Peer) bool { return p.Resources }) }

// Limited returns how many connections and datagrams the rate limits have refused.
func (g *Node) Limited() (connections, datagrams uint64) {
	return g.net.guests.Refused(), g.net.unread()
}

// Want announces the shape that this node's services require. It does not wait for the
// next rounds of gossip, because the caller has a division to load.
func (g *Node) Want(shape string) {
	g.announceWithin(time.Nanosecond, func(m *meta) { m.Wants = shape }) // 0 would wait for ever
}

// WantOther returns the directors that have not announced this shape.
func (g *Node) WantOther(shape string) []string {
	return g.names(func(p Peer) bool { return p.Role == "director" && p.Wants != shape })
}

// names returns the sorted names of the other members that match.
func (g *Node) names(match func(Peer) bool) (names []string) {
	for _, p := range g.Members() {
		if match(p) {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names)
	return names
}

// announce changes this node's metadata, and waits up to a second until that is sent.
func (g *Node) announce(change func(m *meta)) { g.announceWithin(time.Second, change) }

// announceWithin is announce with another wait. memberlist's UpdateNode reads the
// metadata first and numbers it later, without a lock, so concurrent calls could let older
// metadata win. Only one caller announces, until nothing has changed meanwhile.
func (g *Node) announceWithin(wait time.Duration, change func(m *meta)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	was := g.own
	if change(&g.own); g.own == was {
		return
	}
	g.changed = true
	for g.changed && !g.announcing {
		g.changed, g.announcing = false, true
		g.mu.Unlock()
		g.pacer.recheck()
		if err := g.list.UpdateNode(wait); err != nil {
			g.log.Debug("gossip: new metadata is not sent yet", "err", err)
		}
		g.mu.Lock()
		g.announcing = false
	}
}

// Close leaves the cluster and ends memberlist's goroutines.
func (g *Node) Close() error {
	g.SetState(stateLeft)
	if err := g.list.Leave(500 * time.Millisecond); err != nil {
		g.log.Debug("gossip: leave", "err", err)
	}
	if err := g.list.Shutdown(); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	return nil
}

// NodeMeta implements memberlist.Delegate.
func (g *Node) NodeMeta(limit int) []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	b, err := json.Marshal(g.own)
	if len(b) > limit { // the names of members may be long; without the rest nobody could read it
		short := g.own
		short.Probes = ""
		b, err = json.Marshal(short)
	}
	if err != nil || len(b) > limit {
		return nil
	}
	return b
}

// NotifyMsg, GetBroadcasts, LocalState and MergeRemoteState implement
// memberlist.Delegate; gossip carries nothing but metadata.
func (g *Node) NotifyMsg([]byte) {}

// GetBroadcasts has none.
func (g *Node) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState is empty.
func (g *Node) LocalState(bool) []byte { return nil }

// MergeRemoteState does nothing.
func (g *Node) MergeRemoteState([]byte, bool) {}

// NotifyJoin, NotifyLeave and NotifyUpdate implement memberlist.EventDelegate.
// They are called under memberlist's lock, so they only queue; a full queue
// drops, and heartbeats teach the address as well.
func (g *Node) NotifyJoin(n *memberlist.Node) { g.queue(memberlist.NodeJoin, n) }

// NotifyLeave queues a leave.
func (g *Node) NotifyLeave(n *memberlist.Node) { g.queue(memberlist.NodeLeave, n) }

// NotifyUpdate queues a change of metadata.
func (g *Node) NotifyUpdate(n *memberlist.Node) { g.queue(memberlist.NodeUpdate, n) }

// maxQueued leaves room for a join, an update and a leave of every member.
const maxQueued = 3 * maxEver

// queue hands an event to Run. It replaces a queued update of the same member by a newer one.
func (g *Node) queue(t memberlist.NodeEventType, n *memberlist.Node) {
	copied := *n
	copied.Meta = bytes.Clone(n.Meta)
	g.mu.Lock()
	defer g.mu.Unlock()
	if t == memberlist.NodeUpdate {
		g.events = slices.DeleteFunc(g.events, func(ev memberlist.NodeEvent) bool { return ev.Event == t && ev.Node.Name == n.Name })
	}
	if len(g.events) < maxQueued {
		g.events = append(g.events, memberlist.NodeEvent{Event: t, Node: &copied})
	}
	task.Wake(g.wake)
}

func (g *Node) dequeue() (all []memberlist.NodeEvent) {
	g.mu.Lock()
	defer g.mu.Unlock()
	all, g.events = g.events, nil
	return all
}

// logLines writes memberlist's log to ours, at level debug.
type logLines struct{ log *slog.Logger }

func (l logLines) Write(b []byte) (int, error) {
	l.log.Debug("memberlist", "line", string(bytes.TrimSpace(b)))
	return len(b), nil
}
