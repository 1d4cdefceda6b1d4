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

	"saru/internal/base/task"
	"saru/internal/seal"
)

// rejoinInterval is how often missing members are joined again, because memberlist does not
// heal a partition by itself.
const rejoinInterval = time.Second

// These constants are copied from package membership. checkd uses this package, and must not
// link that one.
const (
	maxNameLen   = 63 // bytes
	maxMembers   = 16
	stateJoining = "joining"
	stateLeft    = "left"
)

// A Listener is notified of the members that gossip finds. *engine.Engine is one.
type Listener interface {
	// Discovered reports the address of a member's heartbeat socket.
	Discovered(ctx context.Context, name string, at netip.AddrPort)
	// NameConflict reports another machine with this node's name. It must not block.
	NameConflict(at netip.AddrPort)
}

// A Node is this process's member of the gossip cluster. It is a task.Task.
type Node struct {
	name              string
	log               *slog.Logger
	list              *memberlist.Memberlist
	transport         *limitedTransport
	bindAddr          netip.AddrPort
	clusterName       string
	keys              *seal.Keyring
	stopFollowingKeys func()
	// keyPurpose selects the keys that are derived from the cluster's key.
	keyPurpose string
	listener   Listener
	ready      chan struct{}
	// eventsQueued wakes Run when an event was added to queuedEvents.
	eventsQueued chan struct{}
	pacer        *pingPacer
	// punctualPeerCount is the number of other members whose heartbeats arrive on time.
	punctualPeerCount atomic.Int64

	mu    sync.Mutex
	seeds []netip.AddrPort
	// ownMeta is this node's metadata.
	ownMeta metadata
	// metaChanged is set if ownMeta has changed since it was last announced.
	metaChanged bool
	// isAnnouncing is set while a call of updateMetadata is handing ownMeta to memberlist.
	isAnnouncing bool
	// mayBeUnsent is set if memberlist has not confirmed that it sent the last metadata.
	mayBeUnsent  bool
	queuedEvents []memberlist.NodeEvent
	peersByName  map[string]Peer
	// knownAddrByName has the gossip address of every member that was seen and has not announced
	// its leave.
	knownAddrByName map[string]netip.AddrPort
	// joinsInProgress has the addresses for which a join is in progress.
	joinsInProgress map[string]bool
	// postponedResends has the addresses whose join in progress may have sent older metadata.
	postponedResends []string
}

// Ready returns a channel that is closed once Run has begun to look for members.
func (node *Node) Ready() <-chan struct{} { return node.ready }

func (node *Node) String() string { return "gossip" }

// Run contacts missing members until ctx ends, and passes members' addresses to the
// listener.
func (node *Node) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	close(node.ready)
	for ctx.Err() == nil {
		for _, at := range node.reserveAddrsToJoin() {
			// A join may block on a dead node's address. Events, other joins and the shutdown
			// must not wait for such joins one after another.
			wg.Go(func() { node.joinAddr(at) })
		}
		select {
		case <-ctx.Done():
		case <-node.eventsQueued:
			for _, ev := range node.takeQueuedEvents() {
				node.handleEvent(ctx, ev)
			}
		case <-time.After(task.UntilNextPeriod(rejoinInterval)):
		}
	}
	return nil
}

// reserveAddrsToJoin returns the addresses of the seeds and former members that are not
// members now. It marks each as being joined, and does not return it again until joinAddr has
// finished with it.
//
// It also returns the members' addresses if the last metadata may be unsent, since a join exchanges
// the state over TCP. A broadcast may miss a member of a large cluster. And memberlist's queue reuses
// ids, so another member's message can replace it before it was sent once (hashicorp/memberlist, pull
// request 263). memberlist itself would repair both only after about 30 s.
func (node *Node) reserveAddrsToJoin() []string {
	node.mu.Lock()
	defer node.mu.Unlock()
	var out, postponed []string
	for _, a := range slices.Concat(node.seeds, mapValues(node.knownAddrByName)) {
		at := netip.AddrPortFrom(a.Addr(), a.Port()+1)
		there := slices.ContainsFunc(mapValues(node.peersByName), func(p Peer) bool { return p.Addr == at })
		text := a.String()
		needsResend := node.mayBeUnsent || slices.Contains(node.postponedResends, text)
		switch {
		case slices.Contains(out, text):
			// A seed may also be a member.
		case node.joinsInProgress[text]:
			if needsResend {
				postponed = append(postponed, text)
			}
		case needsResend || !there:
			node.joinsInProgress[text] = true
			out = append(out, text)
		}
	}
	node.mayBeUnsent = false
	node.postponedResends = postponed
	return out
}

// isKnownAddr reports whether a is the address of a seed, a member or a former member.
func (node *Node) isKnownAddr(a netip.Addr) bool {
	node.mu.Lock()
	defer node.mu.Unlock()
	for _, s := range node.seeds {
		if s.Addr() == a {
			return true
		}
	}
	for _, e := range node.knownAddrByName {
		if e.Addr() == a {
			return true
		}
	}
	return false
}

func (node *Node) joinAddr(at string) {
	if _, err := node.list.Join([]string{at}); err != nil {
		node.log.Debug("join", "missing", at, "err", err)
	}
	node.mu.Lock()
	defer node.mu.Unlock()
	delete(node.joinsInProgress, at)
}

func mapValues[K comparable, V any](m map[K]V) []V { return slices.Collect(maps.Values(m)) }

func (node *Node) handleEvent(ctx context.Context, ev memberlist.NodeEvent) {
	n := ev.Node
	if n.Name == node.name || len(n.Name) > maxNameLen {
		return
	}
	if ev.Event == memberlist.NodeLeave {
		node.removeMember(n.Name)
		return
	}
	addr, _ := netip.AddrFromSlice(n.Addr)
	var m metadata
	if err := json.Unmarshal(n.Meta, &m); err != nil || m.HeartbeatPort == 0 || !addr.Unmap().Is4() {
		node.log.Warn("gossip: cannot read a member's metadata", "member", n.Name, "addr", addr, "err", err)
		return
	}
	at := netip.AddrPortFrom(addr.Unmap(), m.HeartbeatPort)
	if ev.Event == memberlist.NodeJoin {
		node.log.Info("gossip: member joined", "member", n.Name, "addr", at)
	}
	node.updateMember(n.Name, netip.AddrPortFrom(addr.Unmap(), n.Port), Peer{
		Name: n.Name, Addr: at, Role: m.Role, Weight: m.Weight, State: m.State, Version: m.Version, WantedShape: m.WantedShape,
		MAC: m.MAC, InsideMAC: m.InsideMAC, FloodedTraffic: m.FloodedTraffic, ProbeResults: m.ProbeResults,
		AcceptsRequests: m.AcceptsRequests, RunsResources: m.RunsResources, ReportDigest: m.ReportDigest, KeepsConns: m.KeepsConns,
		LANHost: m.LANHost, IsLANHostClient: m.IsLANHostClient,
	})
	node.listener.Discovered(ctx, n.Name, at)
}

// removeMember removes a member. Run keeps contacting it unless its metadata announced a
// leave. memberlist itself reports a leave and a failure alike.
func (node *Node) removeMember(name string) {
	node.mu.Lock()
	defer node.mu.Unlock()
	left := node.peersByName[name].State == stateLeft
	delete(node.peersByName, name)
	if left {
		delete(node.knownAddrByName, name)
	}
	node.log.Info("gossip: member gone", "member", name, "left", left)
}

// maxKnownAddrs bounds the members, present and former, whose addresses are remembered.
const maxKnownAddrs = 4 * maxMembers

// updateMember records a member's metadata and gossip address. A full table evicts former
// members.
func (node *Node) updateMember(name string, at netip.AddrPort, p Peer) {
	node.mu.Lock()
	defer node.mu.Unlock()
	p.HasFailedPing = node.peersByName[name].HasFailedPing
	node.peersByName[name] = p
	_, known := node.knownAddrByName[name]
	if !known && len(node.knownAddrByName) >= maxKnownAddrs {
		maps.DeleteFunc(node.knownAddrByName, func(name string, _ netip.AddrPort) bool { _, there := node.peersByName[name]; return !there })
	}
	if known || len(node.knownAddrByName) < maxKnownAddrs {
		node.knownAddrByName[name] = at
	}
}

// Members returns the other members, by name.
func (node *Node) Members() map[string]Peer {
	node.mu.Lock()
	defer node.mu.Unlock()
	return maps.Clone(node.peersByName)
}

// SetState announces this node's state.
func (node *Node) SetState(state string) { node.updateMetadata(func(m *metadata) { m.State = state }) }

// NotifyConflict implements memberlist.ConflictDelegate, which is called for two machines with
// one name. A clone of this node sends no heartbeats while this node serves, so only gossip
// can report it.
func (node *Node) NotifyConflict(existing, other *memberlist.Node) {
	if a, ok := netip.AddrFromSlice(other.Addr); ok && existing.Name == node.name {
		node.listener.NameConflict(netip.AddrPortFrom(a.Unmap(), other.Port))
	}
}

// SetWeight announces this node's weight.
func (node *Node) SetWeight(weight int) { node.updateMetadata(func(m *metadata) { m.Weight = weight }) }

// SetMACs replaces Settings.MAC and Settings.InsideMAC.
func (node *Node) SetMACs(mac, insideMAC string) {
	node.updateMetadata(func(m *metadata) {
		m.MAC = mac
		m.InsideMAC = insideMAC
	})
}

// SetLANHost announces a host on the clients' LAN that answers this node, or none.
func (node *Node) SetLANHost(a netip.Addr, isClient bool) {
	node.updateMetadata(func(m *metadata) {
		m.LANHost = a
		m.IsLANHostClient = isClient
	})
}

// SetFloodedTraffic announces how many bytes this node has received at the shared MAC, to
// which switches flood the clients' frames.
func (node *Node) SetFloodedTraffic(f FloodedTraffic) {
	node.updateMetadata(func(m *metadata) { m.FloodedTraffic = f })
}

// SetProbeResults announces, in encoded form, whether the test packets that this node sent
// through other directors were answered.
func (node *Node) SetProbeResults(text string) {
	node.updateMetadata(func(m *metadata) { m.ProbeResults = text })
}

// SetReportDigest announces the digest of this node's report. It does not wait until gossip has
// sent the change.
func (node *Node) SetReportDigest(digest string) {
	node.updateMetadataWithin(time.Nanosecond, func(m *metadata) { m.ReportDigest = digest })
}

// SetRunsResources announces whether this node runs the resources: the operator's programs
// from the section [notify], which run on only one director.
func (node *Node) SetRunsResources(running bool) {
	node.updateMetadata(func(m *metadata) { m.RunsResources = running })
}

// MembersRunningResources returns the names of the other members that have announced with
// SetRunsResources that they run the operator's programs.
func (node *Node) MembersRunningResources() []string {
	return node.memberNames(func(p Peer) bool { return p.RunsResources })
}

// RateLimitDrops returns how many connections and datagrams the limits have closed or dropped.
func (node *Node) RateLimitDrops() (connections, datagrams uint64) {
	return node.transport.connLimit.Evicted(), node.transport.droppedDatagrams()
}

// SetWantedShape announces the shape that this node's services require: the hash of how they
// divide packets into buckets. It does not wait until gossip has sent the change, because the
// caller must go on to load that division into the kernel.
func (node *Node) SetWantedShape(shape string) {
	// A timeout of 0 would wait for ever.
	node.updateMetadataWithin(time.Nanosecond, func(m *metadata) { m.WantedShape = shape })
}

// DirectorsNotWantingShape returns the names of the directors that have not announced this
// shape with SetWantedShape.
func (node *Node) DirectorsNotWantingShape(shape string) []string {
	return node.memberNames(func(p Peer) bool { return p.Role == "director" && p.WantedShape != shape })
}

// memberNames returns the sorted names of the other members that match.
func (node *Node) memberNames(match func(Peer) bool) (names []string) {
	for _, p := range node.Members() {
		if match(p) {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names)
	return names
}

// updateMetadata changes this node's metadata, and waits up to a second until gossip has sent
// the change.
func (node *Node) updateMetadata(change func(m *metadata)) {
	node.updateMetadataWithin(time.Second, change)
}

// updateMetadataWithin is like updateMetadata, but waits for the given time. memberlist's
// UpdateNode reads the metadata first and numbers it later, without a lock, so concurrent
// calls could let older metadata win. Therefore only one caller at a time calls UpdateNode,
// and repeats the call until nothing has changed meanwhile.
func (node *Node) updateMetadataWithin(wait time.Duration, change func(m *metadata)) {
	node.mu.Lock()
	defer node.mu.Unlock()
	was := node.ownMeta
	change(&node.ownMeta)
	if node.ownMeta == was {
		return
	}
	node.metaChanged = true
	for node.metaChanged && !node.isAnnouncing {
		node.metaChanged, node.isAnnouncing = false, true
		node.mu.Unlock()
		node.pacer.recheckIdle()
		err := node.list.UpdateNode(wait)
		if err != nil {
			node.log.Debug("gossip: new metadata is not sent yet", "err", err)
		}
		node.mu.Lock()
		node.isAnnouncing = false
		node.mayBeUnsent = err != nil
	}
}

// Close leaves the cluster and ends memberlist's goroutines.
func (node *Node) Close() error {
	defer node.stopFollowingKeys()
	node.SetState(stateLeft)
	if err := node.list.Leave(500 * time.Millisecond); err != nil {
		node.log.Debug("gossip: leave", "err", err)
	}
	if err := node.list.Shutdown(); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	return nil
}

// NodeMeta implements memberlist.Delegate.
func (node *Node) NodeMeta(limit int) []byte {
	node.mu.Lock()
	defer node.mu.Unlock()
	b, err := json.Marshal(node.ownMeta)
	// The probe results name members, and may be too long. They are dropped, as the other
	// fields are indispensable.
	if len(b) > limit {
		short := node.ownMeta
		short.ProbeResults = ""
		b, err = json.Marshal(short)
	}
	if err != nil || len(b) > limit {
		return nil
	}
	return b
}

// NotifyMsg, GetBroadcasts, LocalState and MergeRemoteState implement
// memberlist.Delegate; gossip carries nothing but metadata.
func (node *Node) NotifyMsg([]byte) {}

// GetBroadcasts returns no messages.
func (node *Node) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState returns no state.
func (node *Node) LocalState(bool) []byte { return nil }

// MergeRemoteState does nothing.
func (node *Node) MergeRemoteState([]byte, bool) {}

// NotifyJoin, NotifyLeave and NotifyUpdate implement memberlist.EventDelegate. They are called
// under memberlist's lock, so they only queue the event. A full queue drops it. The member's
// address is then still learned from its heartbeats.
func (node *Node) NotifyJoin(n *memberlist.Node) { node.queueEvent(memberlist.NodeJoin, n) }

// NotifyLeave queues a leave.
func (node *Node) NotifyLeave(n *memberlist.Node) { node.queueEvent(memberlist.NodeLeave, n) }

// NotifyUpdate queues a change of metadata.
func (node *Node) NotifyUpdate(n *memberlist.Node) { node.queueEvent(memberlist.NodeUpdate, n) }

// maxQueuedEvents leaves room for a join, an update and a leave of every member.
const maxQueuedEvents = 3 * maxKnownAddrs

// queueEvent hands an event to Run. It replaces a queued update of the same member by a newer one.
func (node *Node) queueEvent(t memberlist.NodeEventType, n *memberlist.Node) {
	copied := *n
	copied.Meta = bytes.Clone(n.Meta)
	node.mu.Lock()
	defer node.mu.Unlock()
	if t == memberlist.NodeUpdate {
		node.queuedEvents = slices.DeleteFunc(node.queuedEvents, func(ev memberlist.NodeEvent) bool { return ev.Event == t && ev.Node.Name == n.Name })
	}
	if len(node.queuedEvents) < maxQueuedEvents {
		node.queuedEvents = append(node.queuedEvents, memberlist.NodeEvent{Event: t, Node: &copied})
	}
	task.Wake(node.eventsQueued)
}

func (node *Node) takeQueuedEvents() (all []memberlist.NodeEvent) {
	node.mu.Lock()
	defer node.mu.Unlock()
	all, node.queuedEvents = node.queuedEvents, nil
	return all
}

// A debugLogWriter writes the lines of memberlist's log to a Logger, at level debug.
type debugLogWriter struct{ log *slog.Logger }

func (l debugLogWriter) Write(b []byte) (int, error) {
	l.log.Debug("memberlist", "line", string(bytes.TrimSpace(b)))
	return len(b), nil
}
