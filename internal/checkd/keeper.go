package checkd

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"saru/health"
	"saru/internal/base/task"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/writer"
	"saru/internal/daemon/eventlog"
	"saru/internal/interdaemon/natports"
	"saru/internal/kernel/sysctl"
	"saru/ipvs"
)

// A tableKeeper keeps the cluster's table in the kernel. It is a task.
type tableKeeper struct {
	node   *cluster.Node
	state  *stateFile
	events *eventLogger
	// beforeFirstTable is called once, before the first table is written.
	beforeFirstTable func(context.Context)
	// afterWrite is called after each new table.
	afterWrite        func()
	firstTableWritten chan struct{}

	// natPortsFile is where saru finds the ports of the servers under NAT. It is empty for a
	// table that is not this machine's.
	natPortsFile string

	mu       sync.Mutex
	kernel   writer.Kernel
	writer   *writer.Writer
	timeouts ipvs.Timeouts
	config   *health.Config
	// table is the table as it was last written, in the order of config. It is nil before
	// that.
	table health.Table
	// servicesToDelete lists the services that this daemon created, that are no longer
	// configured, and that are not deleted yet.
	servicesToDelete []health.ServiceID
	// kernelErrorByService has the kernel's last error for each service that has one.
	kernelErrorByService map[health.ServiceID]string
	// sysctls has no folder for a table that is not this machine's.
	sysctls sysctl.Claims
	// followsDrain is true from a drain until no server is drained or failed any more.
	followsDrain bool
	// isDeploying is true with followsDrain, and while a removed server is leaving.
	isDeploying bool
	// counters has only the counters that concern the kernel.
	counters api.Counters
}

// allServices is the zero ServiceID. In selectors it matches every service, and in
// tableKeeper.kernelErrorByService it is the key for an error that concerns the whole table.
var allServices health.ServiceID

func newTableKeeper(kernel writer.Kernel, node *cluster.Node, state *stateFile, e *eventLogger, prepare func(context.Context), changed func()) *tableKeeper {
	return &tableKeeper{node: node, state: state, events: e, beforeFirstTable: prepare, afterWrite: changed, firstTableWritten: make(chan struct{}), kernel: kernel, writer: writer.New(kernel)}
}

// Run writes every new table. It waits for the peers' verdicts first.
func (k *tableKeeper) Run(ctx context.Context) error {
	if !task.Await(ctx, k.node.Ready()) {
		return nil
	}
	k.beforeFirstTable(ctx)
	k.exchangeLeavingServers()
	k.writeChanges()
	close(k.firstTableWritten)
	for task.Await(ctx, k.node.TableChanged()) {
		k.writeChanges()
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.sysctls.Release()
}

// Ready is closed when the first table is in the kernel.
func (k *tableKeeper) Ready() <-chan struct{} { return k.firstTableWritten }

func (k *tableKeeper) String() string { return "table" }

// configure replaces the configuration. After an error nothing has changed.
func (k *tableKeeper) configure(c *health.Config) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	adopted, err := k.readKernelWeightsLocked(c)
	if err != nil {
		return err
	}
	running := k.table != nil
	k.config = c
	k.table = nil
	k.kernelErrorByService = map[health.ServiceID]string{}
	configured := map[health.ServiceID]bool{}
	for i := range c.Services {
		configured[c.Services[i].ID] = true
	}
	k.servicesToDelete = slices.DeleteFunc(slices.Clone(k.state.get().OwnedServices), func(id health.ServiceID) bool { return configured[id] })
	k.saveOwnedServicesLocked()
	k.writeNATPortsFileLocked()
	k.node.Configure(c, adopted)
	if running {
		k.writeChangesLocked()
	}
	return nil
}

// readKernelWeightsLocked returns the kernel's weights in the services of c.
func (k *tableKeeper) readKernelWeightsLocked(c *health.Config) (map[health.Member]uint32, error) {
	if err := k.writer.ReadServices(); err != nil {
		return nil, err
	}
	adopted := map[health.Member]uint32{}
	for i := range c.Services {
		id := c.Services[i].ID
		// The audit keeps the servers of the other services current.
		if s, _ := k.writer.Service(id); s.Servers == nil {
			if err := k.writer.ReadServers(id, time.Now()); err != nil {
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

// saveOwnedServicesLocked writes to the state file which services belong to this daemon.
func (k *tableKeeper) saveOwnedServicesLocked() {
	ours := slices.Clone(k.servicesToDelete)
	for i := range k.config.Services {
		ours = append(ours, k.config.Services[i].ID)
	}
	k.state.update(func(s *savedState) { s.OwnedServices = ours })
}

// writeNATPortsFileLocked lets saru know the ports of all configured servers under NAT, before
// any of them can be missing from the kernel.
func (k *tableKeeper) writeNATPortsFileLocked() {
	if k.natPortsFile == "" {
		return
	}
	if err := natports.Write(k.natPortsFile, writer.NATPorts(k.config)); err != nil {
		k.events.warn(eventlog.KindSettings, "cannot save the ports of the servers under NAT, which saru needs if it starts while they are down: %v", err)
	}
}

// writeChanges writes the services that differ from the last table.
func (k *tableKeeper) writeChanges() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.writeChangesLocked()
}

func (k *tableKeeper) writeChangesLocked() {
	old := k.table
	k.table = k.node.Table()
	if k.table == nil {
		k.table = health.Table{}
	}
	var changed []int
	for i := range k.table {
		if old == nil {
			k.writeEntryLocked(&k.table[i])
		} else if !hasSameRows(&old[i], &k.table[i]) {
			k.writeEntryLocked(&k.table[i])
			changed = append(changed, i)
		}
	}
	k.deleteUnconfiguredServicesLocked()
	k.followDeployLocked(old == nil)

	// The kernel is up to date. Only now is there time for the log and the state file.
	for _, v := range k.node.TakeEvents() {
		k.events.logVerdict(v)
	}
	for _, i := range changed {
		k.events.logEntryChange(&old[i], &k.table[i])
	}
	if orders := k.node.Orders(); !slices.Equal(orders, k.state.get().Orders) {
		k.state.update(func(s *savedState) { s.Orders = orders })
	}
	if flags := k.node.AgentFlags(); !maps.Equal(flags, k.state.get().AgentFlags) {
		k.state.update(func(s *savedState) { s.AgentFlags = flags })
	}
	if choices := k.node.Choices(); !reflect.DeepEqual(choices, k.state.get().Choices) {
		k.state.update(func(s *savedState) { s.Choices = choices })
	}
	k.afterWrite()
}

// followDeployLocked keeps expire_nodest_conn on during a deploy. Without it, a client that reuses a port
// reaches its last server even at weight 0 (ip_vs_in_hook in ip_vs_core.c). The sysctl acts on all
// services, so at other times it is the operator's.
func (k *tableKeeper) followDeployLocked(isFirstTable bool) {
	isOut := func(r health.Row) bool {
		// A server may still be starting when its drain ends.
		return r.Configured > 0 && (r.Reason == health.Drained || r.Reason == health.Failed && k.followsDrain)
	}
	k.followsDrain = slices.ContainsFunc(k.table, func(e health.Entry) bool { return slices.ContainsFunc(e.Rows, isOut) })
	isDeploying := k.followsDrain || slices.ContainsFunc(k.table, func(e health.Entry) bool { return k.writer.KeepsRemovedServer(&e) })
	if k.sysctls.Dir == "" || isDeploying == k.isDeploying && !isFirstTable {
		return
	}
	k.isDeploying = isDeploying
	var err error
	if isDeploying {
		err = k.sysctls.Set(sysctl.IPVS+writer.SysctlExpireConnections, "1")
	} else {
		err = k.sysctls.Release()
	}
	if err != nil {
		k.events.warn(eventlog.KindKernelState, "cannot switch the sysctl that keeps clients from a drained or removed server: %v", err)
	}
}

// hasSameRows reports whether two entries share one slice of rows. That means that the service
// is unchanged, because cluster.Node.Table gives an entry a new slice whenever it changes.
func hasSameRows(a, b *health.Entry) bool {
	return len(a.Rows) == len(b.Rows) && (len(a.Rows) == 0 || &a.Rows[0] == &b.Rows[0])
}

func (k *tableKeeper) writeEntryLocked(e *health.Entry) (changes int) {
	changes, err := k.writer.Set(e, time.Now())
	k.counters.KernelChanges += uint64(changes)
	k.recordKernelResultLocked(e.ID, err)
	return changes
}

func (k *tableKeeper) deleteUnconfiguredServicesLocked() {
	before := len(k.servicesToDelete)
	k.servicesToDelete = slices.DeleteFunc(k.servicesToDelete, func(id health.ServiceID) bool {
		if !k.recordKernelResultLocked(id, k.writer.Delete(id)) {
			return false
		}
		k.counters.KernelChanges++
		k.events.info(eventKindService, "%s left the configuration and is deleted", id.Label())
		return true
	})
	if len(k.servicesToDelete) < before {
		k.saveOwnedServicesLocked()
	}
}

// recordKernelResultLocked keeps the kernel's last answer on a service, and reports whether it was a
// success. An error that repeats is logged once.
func (k *tableKeeper) recordKernelResultLocked(id health.ServiceID, err error) bool {
	if err == nil {
		delete(k.kernelErrorByService, id)
		return true
	}
	k.counters.KernelErrors++
	if text := err.Error(); text != k.kernelErrorByService[id] {
		k.kernelErrorByService[id] = text
		k.events.warn(eventlog.KindKernelState, "%s", formatKernelError(id, text))
	}
	return false
}

func formatKernelError(id health.ServiceID, text string) string {
	if id == allServices {
		return text
	}
	return id.Label() + ": " + text
}
