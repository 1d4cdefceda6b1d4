package checkd

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"saru/health"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/writer"
	"saru/internal/eventlog"
	"saru/internal/natports"
	"saru/internal/task"
)

// A keeper keeps the cluster's table in the kernel. It is a task.
type keeper struct {
	node    *cluster.Node
	state   *stateFile
	events  *events
	prepare func(context.Context) // called before the first table
	changed func()                // called after each new table
	ready   chan struct{}

	// portsFile is where saru finds the ports of the servers under NAT. It is empty for a
	// table that is not this machine's.
	portsFile string

	mu       sync.Mutex
	writer   *writer.Writer
	config   *health.Config
	table    health.Table       // as written, in the order of config; nil before that
	retired  []health.ServiceID // ours, no longer configured, and not yet deleted
	failures map[health.ServiceID]string
	counters api.Counters // those of the kernel
}

// wholeTable is the key in keeper.failures for an error that concerns all services.
var wholeTable health.ServiceID

func newKeeper(kernel writer.Kernel, node *cluster.Node, state *stateFile, e *events, prepare func(context.Context), changed func()) *keeper {
	return &keeper{node: node, state: state, events: e, prepare: prepare, changed: changed, ready: make(chan struct{}), writer: writer.New(kernel)}
}

// Run writes every new table. It waits for the peers' verdicts first.
func (k *keeper) Run(ctx context.Context) error {
	if !task.Await(ctx, k.node.Ready()) {
		return nil
	}
	k.prepare(ctx)
	k.follow()
	close(k.ready)
	for task.Await(ctx, k.node.Changed()) {
		k.follow()
	}
	return nil
}

// Ready is closed when the first table is in the kernel.
func (k *keeper) Ready() <-chan struct{} { return k.ready }

func (k *keeper) String() string { return "table" }

// configure replaces the configuration. After an error nothing has changed.
func (k *keeper) configure(c *health.Config) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	adopted, err := k.adoptLocked(c)
	if err != nil {
		return err
	}
	running := k.table != nil
	k.config, k.table, k.failures = c, nil, map[health.ServiceID]string{}
	configured := map[health.ServiceID]bool{}
	for i := range c.Services {
		configured[c.Services[i].ID] = true
	}
	k.retired = slices.DeleteFunc(slices.Clone(k.state.get().Services), func(id health.ServiceID) bool { return configured[id] })
	k.claimLocked()
	k.publishPortsLocked()
	k.node.Configure(c, adopted)
	if running {
		k.followLocked()
	}
	return nil
}

// adoptLocked returns the kernel's weights in the services of c.
func (k *keeper) adoptLocked(c *health.Config) (map[health.Member]uint32, error) {
	if err := k.writer.List(); err != nil {
		return nil, err
	}
	adopted := map[health.Member]uint32{}
	for i := range c.Services {
		id := c.Services[i].ID
		if s, _ := k.writer.Service(id); s.Servers == nil { // the audit keeps the others current
			if err := k.writer.Read(id, time.Now()); err != nil {
				return nil, err
			}
		}
		s, _ := k.writer.Service(id)
		for _, server := range s.Servers {
			adopted[health.Member{Service: id, Server: server.Addr}] = server.Weight
		}
	}
	return adopted, nil
}

// claimLocked records which services are ours.
func (k *keeper) claimLocked() {
	ours := slices.Clone(k.retired)
	for i := range k.config.Services {
		ours = append(ours, k.config.Services[i].ID)
	}
	k.state.update(func(s *state) { s.Services = ours })
}

// publishPortsLocked lets saru know the ports of all configured servers under NAT, before
// any of them can be missing from the kernel.
func (k *keeper) publishPortsLocked() {
	if k.portsFile == "" {
		return
	}
	if err := natports.Write(k.portsFile, writer.NATPorts(k.config)); err != nil {
		k.events.warn(eventlog.Settings, "cannot save the ports of the servers under NAT, which saru needs if it starts while they are down: %v", err)
	}
}

// follow writes the services that differ from the last table.
func (k *keeper) follow() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.followLocked()
}

func (k *keeper) followLocked() {
	old := k.table
	if k.table = k.node.Table(); k.table == nil {
		k.table = health.Table{}
	}
	var changed []int
	for i := range k.table {
		if old == nil {
			k.writeLocked(&k.table[i])
		} else if !unchanged(&old[i], &k.table[i]) {
			k.writeLocked(&k.table[i])
			changed = append(changed, i)
		}
	}
	k.retireLocked()

	// The kernel came first. The rest is for people.
	for _, v := range k.node.TakeEvents() {
		k.events.verdict(v)
	}
	for _, i := range changed {
		k.events.entry(&old[i], &k.table[i])
	}
	if orders := k.node.Orders(); !slices.Equal(orders, k.state.get().Orders) {
		k.state.update(func(s *state) { s.Orders = orders })
	}
	if words := k.node.AgentFlags(); !maps.Equal(words, k.state.get().Words) {
		k.state.update(func(s *state) { s.Words = words })
	}
	k.changed()
}

// unchanged relies on cluster.Node.Table: an entry keeps its rows until it changes.
func unchanged(a, b *health.Entry) bool {
	return len(a.Rows) == len(b.Rows) && (len(a.Rows) == 0 || &a.Rows[0] == &b.Rows[0])
}

func (k *keeper) writeLocked(e *health.Entry) (changes int) {
	changes, err := k.writer.Set(e, time.Now())
	k.counters.Changes += uint64(changes)
	k.recordLocked(e.ID, err)
	return changes
}

func (k *keeper) retireLocked() {
	before := len(k.retired)
	k.retired = slices.DeleteFunc(k.retired, func(id health.ServiceID) bool {
		if !k.recordLocked(id, k.writer.Delete(id)) {
			return false
		}
		k.counters.Changes++
		k.events.info(kindService, "%s left the configuration and is deleted", id.Label())
		return true
	})
	if len(k.retired) < before {
		k.claimLocked()
	}
}

// recordLocked keeps the kernel's last answer on a service, and reports whether it is
// good. An error that repeats is logged once.
func (k *keeper) recordLocked(id health.ServiceID, err error) bool {
	if err == nil {
		delete(k.failures, id)
		return true
	}
	k.counters.KernelErrors++
	if text := err.Error(); text != k.failures[id] {
		k.failures[id] = text
		k.events.warn(eventlog.Kernel, "%s", failure(id, text))
	}
	return false
}

func failure(id health.ServiceID, text string) string {
	if id == wholeTable {
		return text
	}
	return id.Label() + ": " + text
}
