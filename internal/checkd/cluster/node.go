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
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
	"saru/internal/config"
	"saru/internal/task"
)

// A Checker runs checks and passes the results to Node.Report. *checker.Scheduler is one.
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
	// Orders and AgentFlags are those that the previous run saved.
	Orders     []Order
	AgentFlags AgentFlags

	// CountConns returns the selected servers' connections on this director, for a peer that
	// waits for the end of a drain. It may call the Node.
	CountConns func(context.Context, health.Selector) ConnCount
}

// A Node is this director's part of the cluster. It is a task, and safe for concurrent use.
type Node struct {
	options Options
	// link is nil without a cluster.
	link *link

	ready chan struct{}
	// Each of these channels wakes one goroutine. See task.Wake.
	wake, changed, rereadRequested, ticked, countRequested chan struct{}
	// lastLogged is the status whose peers were last logged. Only Run's goroutine uses it.
	lastLogged Status

	mu   sync.Mutex
	core *core.Core
	// contacts has the directors' addresses from the settings and from gossip.
	contacts []netip.AddrPort
}

// Open binds the cluster's ports, if there is a cluster. An error may be one of config.NotReadyf.
func Open(ctx context.Context, o Options) (*Node, error) {
	n := &Node{
		options: o, ready: make(chan struct{}),
		wake: make(chan struct{}, 1), changed: make(chan struct{}, 1),
		rereadRequested: make(chan struct{}, 1), ticked: make(chan struct{}, 1), countRequested: make(chan struct{}, 1),
	}
	at, err := resolveSettings(ctx, o.Settings)
	if err != nil {
		return nil, err
	}
	// The name is only a label, so an error does not matter.
	host, _ := os.Hostname()
	self := core.Options{Name: cmp.Or(o.Settings.Node, host), Run: rand.Uint64() | 1, RunNow: o.Checker.RunNow}
	if at.bind.IsValid() {
		if n.link, err = openLink(n, at); err != nil {
			return nil, err
		}
		self.Name = cmp.Or(o.Settings.Node, config.DefaultNodeName(host, at.bind.Addr()))
		self.Addr, self.Send = datagramAddress(at.bind), n.link.send
	}
	n.core = core.New(self, time.Now())
	n.core.RestoreOrders(o.Orders)
	n.core.RestoreAgentFlags(o.AgentFlags)
	n.applySettings(at)
	return n, nil
}

// Close leaves the cluster. Call it after Run has returned.
func (n *Node) Close() error {
	if n.link == nil {
		return nil
	}
	return n.link.close()
}

func (n *Node) String() string { return "cluster" }

// Ready is closed when the peers have been asked for their verdicts. The table must not
// be used before.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// Run exchanges datagrams with the peers and drives the core's timers until ctx ends.
func (n *Node) Run(ctx context.Context) error {
	tasks := []task.Task{task.Func{Name: "verdicts", Do: n.runTicks}}
	if n.link != nil {
		tasks = append(tasks, n.link.gossip, task.Func{Name: "datagrams", Do: n.link.receiveDatagrams}, task.Func{Name: "counts", Do: n.answerCountRequests})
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
		case <-n.wake:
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
		changes.Table = changes.Table && settled
		n.dispatchChanges(changes)
	}
}

// dispatchChanges passes the result of a tick on to the goroutines that wait for it, to the
// Checker and to the log.
func (n *Node) dispatchChanges(changes core.Changes) {
	task.Wake(n.ticked)
	if changes.Table {
		task.Wake(n.changed)
	}
	if changes.Reread {
		task.Wake(n.rereadRequested)
	}
	if changes.CountRequests {
		task.Wake(n.countRequested)
	}
	if changes.Schedule {
		var jobs []checker.Job
		for _, d := range withCore(n, (*core.Core).ScheduledChecks) {
			jobs = append(jobs, checker.Job{Probe: d.TargetCheck, Phase: d.Phase})
		}
		n.options.Checker.Set(jobs)
	}
	if changes.CheckingProblem {
		if trouble := n.CheckingProblem(); trouble != "" {
			n.options.Log.Warn(trouble)
		}
	}
	if changes.Peers {
		n.logPeerChanges()
	}
}

func (n *Node) logPeerChanges() {
	log, old, st := n.options.Log, n.lastLogged, n.Status()
	n.lastLogged = st
	for _, p := range st.Peers {
		switch {
		case slices.Contains(old.Peers, p):
		case p.OtherConfig:
			log.Warn("peer has another configuration; copy the file to all directors and reload", "peer", p.Name, "config", p.Config, "own", st.Config)
		case p.Blind:
			log.Warn("peer cannot reach the real servers", "peer", p.Name)
		default:
			log.Info("peer shares its verdicts", "peer", p.Name, "config", p.Config)
		}
	}
	for _, p := range old.Peers {
		if slices.Contains(st.Missing, p.Addr) {
			log.Warn("peer stopped answering", "peer", p.Name)
		}
	}
	if st.Blind != "" && old.Blind == "" {
		log.Warn(st.Blind)
	} else if st.Blind == "" && old.Blind != "" {
		log.Info("no peer contradicts this director's checks any more")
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
		task.Wake(n.wake)
	}
	n.mu.Unlock()
}

// withCore calls f under the Node's lock.
func withCore[T any](n *Node, f func(*core.Core) T) T {
	n.mu.Lock()
	defer n.unlock()
	return f(n.core)
}
