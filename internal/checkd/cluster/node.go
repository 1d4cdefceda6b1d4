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

// A Checker runs probes and passes the results to Node.Report. *checker.Scheduler is one.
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
	Orders   []Order // of the previous run
	Words    Words   // These are the agents' words that the previous run saved.

	// Count answers a peer that waits for the end of a drain. It may call the Node.
	Count func(context.Context, health.Selector) Count
}

// A Node is this director's part of the cluster. It is a task, and safe for concurrent use.
type Node struct {
	options Options
	link    *link // nil without a cluster

	ready                                 chan struct{}
	wake, changed, reread, ticked, counts signal
	logged                                Status // Run's alone

	mu       sync.Mutex
	core     *core.Core
	contacts []netip.AddrPort // from the settings and from gossip
}

// A signal wakes one goroutine. Raising it never blocks.
type signal chan struct{}

func (s signal) raise() {
	task.Wake(s)
}

// Open binds the cluster's ports, if there is a cluster. An error may be a config.NotReadyf.
func Open(ctx context.Context, o Options) (*Node, error) {
	n := &Node{
		options: o, ready: make(chan struct{}),
		wake: make(signal, 1), changed: make(signal, 1), reread: make(signal, 1), ticked: make(signal, 1), counts: make(signal, 1),
	}
	at, err := locate(ctx, o.Settings)
	if err != nil {
		return nil, err
	}
	host, _ := os.Hostname() // the name is only a label
	self := core.Options{Name: cmp.Or(o.Settings.Node, host), Run: rand.Uint64() | 1, RunNow: o.Checker.RunNow}
	if at.bind.IsValid() {
		if n.link, err = openLink(n, at); err != nil {
			return nil, err
		}
		self.Name = cmp.Or(o.Settings.Node, config.DefaultNodeName(host, at.bind.Addr()))
		self.Addr, self.Send = datagramPort(at.bind), n.link.send
	}
	n.core = core.New(self, time.Now())
	n.core.Restore(o.Orders)
	n.core.RestoreWords(o.Words)
	n.move(at)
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

// Run works until ctx ends.
func (n *Node) Run(ctx context.Context) error {
	tasks := []task.Task{task.Func{Name: "verdicts", Do: n.loop}}
	if n.link != nil {
		tasks = append(tasks, n.link.gossip, task.Func{Name: "datagrams", Do: n.link.receive}, task.Func{Name: "counts", Do: n.answerCounts})
	}
	return task.Run(ctx, nil, tasks...)
}

func (n *Node) loop(ctx context.Context) error {
	settle := sync.OnceFunc(func() { close(n.ready) })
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
		news, wait := n.core.Tick(time.Now())
		settled := n.core.Settled()
		n.mu.Unlock()
		timer.Reset(wait)
		if settled {
			settle()
		}
		news.Table = news.Table && settled
		n.spread(news)
	}
}

func (n *Node) spread(news core.News) {
	n.ticked.raise()
	if news.Table {
		n.changed.raise()
	}
	if news.Reread {
		n.reread.raise()
	}
	if news.Counts {
		n.counts.raise()
	}
	if news.Duties {
		var jobs []checker.Job
		for _, d := range get(n, (*core.Core).Duties) {
			jobs = append(jobs, checker.Job{Probe: d.Probe, Phase: d.Phase})
		}
		n.options.Checker.Set(jobs)
	}
	if news.Trouble {
		if trouble := n.Trouble(); trouble != "" {
			n.options.Log.Warn(trouble)
		}
	}
	if news.Peers {
		n.logChanges()
	}
}

func (n *Node) logChanges() {
	log, old, st := n.options.Log, n.logged, n.Status()
	n.logged = st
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

// lock returns the time, read under the lock so that the core never sees it go back.
func (n *Node) lock() time.Time {
	n.mu.Lock()
	return time.Now()
}

func (n *Node) unlock() {
	if n.core.Urgent() {
		n.wake.raise()
	}
	n.mu.Unlock()
}

func get[T any](n *Node, f func(*core.Core) T) T {
	n.mu.Lock()
	defer n.unlock()
	return f(n.core)
}
