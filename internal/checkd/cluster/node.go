package cluster

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"saru/health"
	"saru/health/checker"
	"saru/internal/base/task"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
	"saru/internal/config"
	"saru/internal/netif"
)

// A Checker runs checks and passes the results to Node.ReportResult. *checker.Scheduler is one.
type Checker interface {
	Set([]checker.Job)
	RunNow(*health.TargetCheck)
}

// Options are the parameters of Open.
type Options struct {
	Log      *slog.Logger
	Settings settings.Cluster
	Version  string
	Checker  Checker
	// SavedOrders, SavedAgentFlags and SavedChoices are those that the previous run saved.
	SavedOrders     []Order
	SavedAgentFlags AgentFlags
	SavedChoices    []SavedChoice

	// CountConns returns the selected servers' connections on this director, for a peer that
	// waits for the end of a drain. It may call the Node.
	CountConns func(context.Context, health.Selector) ConnCount
}

// A Node is this director's part of the cluster. It is a task, and safe for concurrent use.
type Node struct {
	options Options
	// transport is nil without a cluster.
	transport *peerTransport

	ready chan struct{}
	// Each of these channels wakes one goroutine. See task.Wake.
	tickNeeded, tableChanged, configRereadRequested, tickFinished, connCountRequested chan struct{}
	// lastLoggedStatus is the status whose peers were last logged. Only Run's goroutine uses it.
	lastLoggedStatus Status

	// settingsMu guards settings, and is taken before mu.
	settingsMu sync.Mutex
	settings   *resolvedSettings

	mu   sync.Mutex
	core *core.Core
	// peerAddrs has the directors' addresses from the settings and from gossip.
	peerAddrs []netip.AddrPort
	// unlistedAddrs has the addresses that have left the settings. The operator may stop such a
	// director before or after the reload. Once it is silent, it is not missed.
	unlistedAddrs []netip.AddrPort
}

// Open binds the cluster's ports, if there is a cluster. An error may be one of config.NotReadyf.
func Open(ctx context.Context, o Options) (*Node, error) {
	n := &Node{
		options: o, ready: make(chan struct{}),
		tickNeeded: make(chan struct{}, 1), tableChanged: make(chan struct{}, 1),
		configRereadRequested: make(chan struct{}, 1), tickFinished: make(chan struct{}, 1), connCountRequested: make(chan struct{}, 1),
	}
	at, err := resolveSettings(ctx, o.Settings)
	if err != nil {
		return nil, err
	}
	// The name is only a label, so an error does not matter.
	host, _ := os.Hostname()
	// A restored snapshot draws the same random numbers again.
	incarnation := rand.Uint64() ^ uint64(time.Now().UnixNano())
	self := core.Options{Name: cmp.Or(o.Settings.Node, host), Incarnation: incarnation | 1, RunCheckNow: o.Checker.RunNow}
	if at.gossipAddr.IsValid() {
		if n.transport, err = openPeerTransport(n, at); err != nil {
			return nil, err
		}
		self.Name = cmp.Or(o.Settings.Node, config.DefaultNodeName(host, at.gossipAddr.Addr()))
		self.Addr, self.Send = datagramAddress(at.gossipAddr), n.transport.send
	}
	n.core = core.New(self, time.Now())
	n.core.RestoreOrders(o.SavedOrders)
	n.core.RestoreAgentFlags(o.SavedAgentFlags)
	n.core.RestoreChoices(o.SavedChoices, time.Now())
	n.applySettings(at)
	return n, nil
}

// Close leaves the cluster. Call it after Run has returned.
func (n *Node) Close() error {
	if n.transport == nil {
		return nil
	}
	return n.transport.close()
}

func (n *Node) String() string { return "cluster" }

// Ready is closed when the peers have been asked for their verdicts. The table must not
// be used before.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// Run exchanges datagrams with the peers and drives the core's timers until ctx ends.
func (n *Node) Run(ctx context.Context) error {
	tasks := []task.Task{task.Func{Name: "verdicts", Do: n.runTicks}}
	if n.transport != nil {
		tasks = append(tasks, n.transport.gossip, task.Func{Name: "datagrams", Do: n.transport.receiveDatagrams}, task.Func{Name: "counts", Do: n.answerCountRequests},
			task.Func{Name: "witnesses", Do: n.followWitnesses})
	}
	return task.Run(ctx, nil, tasks...)
}

func (n *Node) runTicks(ctx context.Context) error {
	markReady := sync.OnceFunc(func() { close(n.ready) })
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.tickNeeded:
		case <-timer.C:
		}
		n.mu.Lock()
		changes, wait := n.core.Tick(time.Now())
		settled := n.core.IsStartupDone()
		n.mu.Unlock()
		timer.Reset(wait)
		if settled {
			markReady()
		}
		changes.TableChanged = changes.TableChanged && settled
		n.dispatchChanges(changes)
	}
}

// dispatchChanges passes the result of a tick on to the goroutines that wait for it, to the
// Checker and to the log.
func (n *Node) dispatchChanges(changes core.Changes) {
	task.Wake(n.tickFinished)
	if changes.TableChanged {
		task.Wake(n.tableChanged)
	}
	if changes.ShouldRereadConfig {
		task.Wake(n.configRereadRequested)
	}
	if changes.HasCountRequests {
		task.Wake(n.connCountRequested)
	}
	if changes.ScheduleChanged {
		var jobs []checker.Job
		for _, d := range withCore(n, (*core.Core).ScheduledChecks) {
			jobs = append(jobs, checker.Job{Probe: d.TargetCheck, Phase: d.Phase})
		}
		n.options.Checker.Set(jobs)
	}
	if changes.ShouldLogProblem {
		if trouble := n.CheckingProblem(); trouble != "" {
			n.options.Log.Warn(trouble)
		}
	}
	if changes.PeersChanged {
		// The addresses matter when peers fall silent. A start and a reload also come here.
		// After an error no address counts as this machine's, until the next change of the peers.
		own, _ := netif.ReadOwnAddrs()
		n.lock()
		n.core.SetOwnAddrs(own)
		n.forgetUnlistedPeersLocked()
		n.unlock()
		n.logPeerChanges()
	}
}

func (n *Node) logPeerChanges() {
	log := n.options.Log
	old := n.lastLoggedStatus
	st := n.Status()
	n.lastLoggedStatus = st
	for _, p := range st.Peers {
		switch {
		case slices.Contains(old.Peers, p):
		case p.HasOtherConfig:
			log.Warn("peer has another configuration; copy the file to all directors and reload", "peer", p.Name, "config", p.ConfigDigest, "own", st.ConfigDigest)
		case p.CannotReachServers:
			log.Warn("peer cannot reach the real servers", "peer", p.Name)
		default:
			log.Info("peer shares its verdicts", "peer", p.Name, "config", p.ConfigDigest)
		}
	}
	for _, p := range old.Peers {
		if slices.Contains(st.SilentPeers, p.Addr) {
			log.Warn("peer stopped answering", "peer", p.Name)
		}
	}
	if st.UnreachableServersProblem != "" && old.UnreachableServersProblem == "" {
		log.Warn(st.UnreachableServersProblem)
	} else if st.UnreachableServersProblem == "" && old.UnreachableServersProblem != "" {
		log.Info("this director no longer sends clients to servers that only its peers reach")
	}
}

// lock takes the Node's lock and returns the current time. The time is read under the lock, so
// that the core never sees it go back.
func (n *Node) lock() time.Time {
	n.mu.Lock()
	return time.Now()
}

func (n *Node) unlock() {
	if n.core.NeedsTick() {
		task.Wake(n.tickNeeded)
	}
	n.mu.Unlock()
}

// withCore calls f under the Node's lock.
func withCore[T any](n *Node, f func(*core.Core) T) T {
	n.mu.Lock()
	defer n.unlock()
	return f(n.core)
}
