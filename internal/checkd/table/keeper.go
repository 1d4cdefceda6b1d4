// Package table keeps the table that the cluster has decided on in the kernel. keeper.go hands each
// new table to package writer, audit.go undoes the changes of other programs, and snapshot.go
// shows the result. The Keeper deletes only services that the state file lists as this daemon's.
package table

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"saru/health"
	"saru/internal/base/task"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/events"
	"saru/internal/checkd/settings"
	"saru/internal/checkd/state"
	"saru/internal/checkd/writer"
	"saru/internal/daemon/eventlog"
	"saru/internal/interdaemon/natports"
	"saru/ipvs"
)

// Parts are what a Keeper works with.
type Parts struct {
	Kernel writer.Kernel
	Node   *cluster.Node
	State  *state.File
	Events *events.Log
	// AfterWrite is called after each new table.
	AfterWrite func()
	// NATPortsFile is where saru finds the ports of the servers under NAT. It is empty for a table
	// that is not this machine's.
	NATPortsFile string
}

// A Keeper keeps the cluster's table in the kernel. It is a task.
type Keeper struct {
	Parts
	firstTableWritten chan struct{}

	mu       sync.Mutex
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
	// undividedPorts are the configured ports under NAT that saru did not divide at the last look.
	undividedPorts natports.Ports
	// sysctlProblem says why the writer's sysctls cannot be set, or is "".
	sysctlProblem string
	// counters has only the counters that concern the kernel.
	counters api.Counters
}

// allServices is the key in Keeper.kernelErrorByService for an error that concerns the whole table.
var allServices health.ServiceID

// NewKeeper returns a Keeper, which needs Configure before Run.
func NewKeeper(p Parts) *Keeper {
	return &Keeper{Parts: p, firstTableWritten: make(chan struct{}), writer: writer.New(p.Kernel)}
}

// Run writes every new table. The node must have the peers' verdicts.
func (k *Keeper) Run(ctx context.Context) error {
	k.turnSysctlsOn()
	k.exchangeLeavingServers()
	k.WriteChanges()
	close(k.firstTableWritten)
	for task.Await(ctx, k.Node.TableChanged()) {
		k.WriteChanges()
	}
	return nil
}

// Ready is closed when the first table is in the kernel.
func (k *Keeper) Ready() <-chan struct{} { return k.firstTableWritten }

func (k *Keeper) String() string { return "table" }

// Configure replaces the configuration. After an error nothing has changed.
func (k *Keeper) Configure(s *settings.Settings) error {
	c := &s.Config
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
	k.servicesToDelete = slices.DeleteFunc(slices.Clone(k.State.Get().OwnedServices), func(id health.ServiceID) bool { return configured[id] })
	k.saveOwnedServicesLocked()
	k.undividedPorts = writer.NATPorts(c)
	k.writeNATPortsFileLocked()
	k.updateUndividedPortsLocked()
	k.Node.Configure(c, adopted)
	if running {
		k.writeChangesLocked()
	}
	k.timeouts = s.Timeouts
	// The next audit tries again, and reports the error.
	_ = k.writeTimeoutsLocked()
	return nil
}

// readKernelWeightsLocked returns the kernel's weights in the services of c.
func (k *Keeper) readKernelWeightsLocked(c *health.Config) (map[health.Member]uint32, error) {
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
func (k *Keeper) saveOwnedServicesLocked() {
	ours := slices.Clone(k.servicesToDelete)
	for i := range k.config.Services {
		ours = append(ours, k.config.Services[i].ID)
	}
	k.State.Update(func(s *state.Saved) { s.OwnedServices = ours })
}

// writeNATPortsFileLocked lets saru know the ports of all configured servers under NAT, before
// any of them can be missing from the kernel.
func (k *Keeper) writeNATPortsFileLocked() {
	if k.NATPortsFile == "" {
		return
	}
	if err := natports.Write(k.NATPortsFile, writer.NATPorts(k.config)); err != nil {
		k.Events.Warnf(eventlog.KindSettings, "cannot save the ports of the servers under NAT, which saru needs if it starts while they are down: %v", err)
	}
}

// updateUndividedPortsLocked drops the ports that saru has begun to divide, and gives the rest to the writer.
func (k *Keeper) updateUndividedPortsLocked() {
	if k.NATPortsFile != "" && len(k.undividedPorts) > 0 {
		k.undividedPorts = natports.FindUndivided(filepath.Dir(k.NATPortsFile), k.undividedPorts)
		k.writer.SetUndividedPorts(k.undividedPorts)
	}
}

// WriteChanges writes the services that differ from the last table.
func (k *Keeper) WriteChanges() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.writeChangesLocked()
}

func (k *Keeper) writeChangesLocked() {
	old := k.table
	k.table = k.Node.Table()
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

	// The kernel is up to date. Only now is there time for the log and the state file.
	for _, v := range k.Node.TakeEvents() {
		k.Events.LogVerdict(v)
	}
	for _, i := range changed {
		k.Events.LogEntryChange(&old[i], &k.table[i])
	}
	if orders := k.Node.Orders(); !slices.Equal(orders, k.State.Get().Orders) {
		k.State.Update(func(s *state.Saved) { s.Orders = orders })
	}
	if flags := k.Node.AgentFlags(); !maps.Equal(flags, k.State.Get().AgentFlags) {
		k.State.Update(func(s *state.Saved) { s.AgentFlags = flags })
	}
	if choices := k.Node.Choices(); !reflect.DeepEqual(choices, k.State.Get().Choices) {
		k.State.Update(func(s *state.Saved) { s.Choices = choices })
	}
	k.AfterWrite()
}

// turnSysctlsOn sets the writer's sysctls. A failure is a problem, but holds up no table.
func (k *Keeper) turnSysctlsOn() {
	k.mu.Lock()
	defer k.mu.Unlock()
	problem := ""
	if err := k.writer.TurnSysctlsOn(); err != nil {
		problem = err.Error()
	}
	if problem != "" && problem != k.sysctlProblem {
		k.Events.Warnf(eventlog.KindKernelState, "%s", problem)
	}
	k.sysctlProblem = problem
}

// hasSameRows reports whether two entries share one slice of rows. That means that the service
// is unchanged, because cluster.Node.Table gives an entry a new slice whenever it changes.
func hasSameRows(a, b *health.Entry) bool {
	return len(a.Rows) == len(b.Rows) && (len(a.Rows) == 0 || &a.Rows[0] == &b.Rows[0])
}

func (k *Keeper) writeEntryLocked(e *health.Entry) (changes int) {
	changes, err := k.writer.Set(e, time.Now())
	k.counters.KernelChanges += uint64(changes)
	k.recordKernelResultLocked(e.ID, err)
	return changes
}

func (k *Keeper) deleteUnconfiguredServicesLocked() {
	before := len(k.servicesToDelete)
	k.servicesToDelete = slices.DeleteFunc(k.servicesToDelete, func(id health.ServiceID) bool {
		if !k.recordKernelResultLocked(id, k.writer.Delete(id)) {
			return false
		}
		k.counters.KernelChanges++
		k.Events.Infof(events.KindService, "%s left the configuration and is deleted", id.Label())
		return true
	})
	if len(k.servicesToDelete) < before {
		k.saveOwnedServicesLocked()
	}
}

// recordKernelResultLocked keeps the kernel's last answer on a service, and reports whether it was a
// success. An error that repeats is logged once.
func (k *Keeper) recordKernelResultLocked(id health.ServiceID, err error) bool {
	if err == nil {
		delete(k.kernelErrorByService, id)
		return true
	}
	k.counters.KernelErrors++
	if text := err.Error(); text != k.kernelErrorByService[id] {
		k.kernelErrorByService[id] = text
		k.Events.Warnf(eventlog.KindKernelState, "%s", FormatKernelError(id, text))
	}
	return false
}

// writeTimeoutsLocked gives the kernel the configured timeouts, unless it has them.
func (k *Keeper) writeTimeoutsLocked() error {
	if k.timeouts == (ipvs.Timeouts{}) {
		return nil
	}
	have, err := k.Kernel.Timeouts()
	want := ipvs.Timeouts{TCP: cmp.Or(k.timeouts.TCP, have.TCP), TCPFin: cmp.Or(k.timeouts.TCPFin, have.TCPFin), UDP: cmp.Or(k.timeouts.UDP, have.UDP)}
	if err != nil || have == want {
		return err
	}
	if err := k.Kernel.SetTimeouts(want); err != nil {
		return err
	}
	k.counters.KernelChanges++
	k.Events.Infof(events.KindService, "the timeouts of IPVS are now tcp %v, tcp_fin %v and udp %v", want.TCP, want.TCPFin, want.UDP)
	return nil
}

// KernelServerLister returns a function that lists the servers with a weight in the kernel. The
// function lists none if the kernel cannot be read, and Configure then fails too.
func (k *Keeper) KernelServerLister() func(health.ServiceID) []netip.AddrPort {
	list := sync.OnceValue(k.writer.ReadServices)
	return func(id health.ServiceID) (all []netip.AddrPort) {
		k.mu.Lock()
		defer k.mu.Unlock()
		if list() != nil || k.writer.ReadServers(id, time.Now()) != nil {
			return nil
		}
		s, _ := k.writer.Service(id)
		for _, server := range s.Servers {
			if server.Weight > 0 {
				all = append(all, server.Addr)
			}
		}
		return all
	}
}
