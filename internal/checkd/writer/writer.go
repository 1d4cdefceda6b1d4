package writer

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/interdaemon/natports"
	"saru/ipvs"
)

// A Kernel is IPVS, as *ipvs.Client offers it.
type Kernel interface {
	Services() ([]ipvs.Service, error)
	Dests(ipvs.Service) ([]ipvs.Dest, error)
	Apply([]ipvs.Change) (refused map[int]error, err error)
	Timeouts() (ipvs.Timeouts, error)
	SetTimeouts(ipvs.Timeouts) error
}

// A Writer changes IPVS. It remembers the kernel's table, so a change needs no query.
// ReadServices and ReadServers find the changes of other programs. It is not safe for concurrent use.
type Writer struct {
	kernel   Kernel
	host     Host
	services map[health.ServiceID]Service
	// changeBuffer is reused by each Set.
	changeBuffer []ipvs.Change

	// connFlushEndsAt is the time until which the kernel may be dropping the entries of deleted
	// servers.
	connFlushEndsAt time.Time
	// leavingOnPeers has the leaving servers that have connections on other directors.
	leavingOnPeers map[health.ServiceID][]core.LeavingServer
	undividedPorts natports.Ports
}

// connFlushDuration is the time that the kernel gets to drop the entries of deleted servers. It walks
// all entries in the background, and would also drop those of a server that is being moved
// (ip_vs_expire_nodest_conn_flush in ip_vs_conn.c).
const connFlushDuration = 2 * time.Second

// New returns a Writer that takes the kernel's table for empty until ReadServices is called.
func New(k Kernel) *Writer {
	host, is := k.(Host)
	if !is {
		host = noHost{}
	}
	return &Writer{kernel: k, host: host, services: map[health.ServiceID]Service{}}
}

// TurnSysctlsOn gives the sysctls the values on which the Writer relies. Nothing restores them, because
// they must keep clients from the servers of weight 0 for as long as the table stays in the kernel.
func (w *Writer) TurnSysctlsOn() error {
	if err := cmp.Or(w.host.SetSysctl(sysctlExpireConnections, true), w.host.SetSysctl(sysctlExpireTemplates, true)); err != nil {
		return fmt.Errorf("cannot set the sysctls that keep new connections from failed and drained servers: %w", err)
	}
	return nil
}

// KeepsClients reports whether a server of the entry has clients that depend on it, by templates or
// flows, although the scheduler does not choose it.
func (w *Writer) KeepsClients(e *health.Entry, server netip.AddrPort) bool {
	have := w.services[e.ID]
	s, _ := have.Server(server)
	mayHaveFlows := serviceRules{Virtual: &e.Virtual}.keepsFlows() || s.flows == someFlows
	// The other directors go on making entries for a missed server, so their present number says nothing.
	// Its persistent clients get another server here, and keep their sessions only on another director.
	if row, _ := e.Row(server); row.Reason == health.Missed {
		return e.Persistent > 0 || mayHaveFlows || have.deletedForFlows[server]
	}
	hasTemplates := e.Persistent > 0 && s.Weight > 0 && s.templates > 0
	return hasTemplates || mayHaveFlows && s.Connections(e.ID) > 0
}

// Service returns a service as it was last read or written.
func (w *Writer) Service(id health.ServiceID) (Service, bool) {
	s, ok := w.services[id]
	return s, ok
}

// ServiceCount returns the number of services in the kernel, those of other programs included.
func (w *Writer) ServiceCount() int { return len(w.services) }

// ServiceIDs returns the IDs of all services in the kernel, in any order.
func (w *Writer) ServiceIDs() []health.ServiceID { return slices.Collect(maps.Keys(w.services)) }

// ReadServices reads all virtual services, without their real servers.
func (w *Writer) ReadServices() error {
	listed, err := w.kernel.Services()
	if err != nil {
		return err
	}
	services := make(map[health.ServiceID]Service, len(listed))
	for _, l := range listed {
		v := fromService(l)
		s := w.services[v.ID]
		s.Virtual = v
		services[v.ID] = s
	}
	w.services = services
	return nil
}

// ReadServers reads the real servers of a service, if the kernel is known to have it.
func (w *Writer) ReadServers(id health.ServiceID, now time.Time) error {
	old, ok := w.services[id]
	if !ok {
		return nil
	}
	dests, err := w.kernel.Dests(ToService(old.Virtual))
	if err != nil {
		return err
	}
	servers := make([]Server, len(dests))
	for i, d := range dests {
		s := fromDest(d)
		s.templates = d.Persisted
		s.insertionOrder, s.lastNonzeroWeight = len(dests)-i, int64(d.Weight)
		before := old.findServer(d.Addr)
		if before != nil {
			s.resetsRouteUntil = before.resetsRouteUntil
		}
		if d.Weight == 0 && before != nil && before.Weight == 0 {
			s.LeavingSince = before.LeavingSince
			s.lastNonzeroWeight = before.lastNonzeroWeight
			s.flows = before.flows
		} else if d.Weight == 0 {
			s.lastNonzeroWeight = -1
		}
		servers[i] = s
	}
	slices.SortFunc(servers, compareByAddress)
	if (serviceRules{Virtual: &old.Virtual}).needsFlowScan() {
		w.scanForFlows(servers)
	}
	old.Servers, old.ReadAt = servers, now
	w.services[id] = old
	return nil
}

// scanForFlows finds out which servers of weight 0 have flows. Such a server gets no new
// flow, so one look is enough. If the entries cannot be read, any of them may be a flow.
func (w *Writer) scanForFlows(servers []Server) {
	read := sync.OnceValues(w.serversWithFwmarkFlows)
	hasFlows := func(server netip.Addr) bool {
		found, err := read()
		return err != nil || found[server]
	}
	for i := range servers {
		if s := &servers[i]; s.Weight == 0 && s.flows == unknownFlows {
			s.flows = noFlows
			if s.ActiveConns+s.InactiveConns > 0 && hasFlows(s.Addr.Addr()) {
				s.flows = someFlows
			}
		}
	}
}

// serversWithFwmarkFlows returns the servers that have flows of a firewall mark. A flow to the
// address of another service is taken to belong to that service.
func (w *Writer) serversWithFwmarkFlows() (map[netip.Addr]bool, error) {
	found, err := w.host.Flows()
	servers := map[netip.Addr]bool{}
	for flow := range found {
		if _, unmarked := w.services[flow.Service]; !unmarked {
			servers[flow.Server] = true
		}
	}
	return servers, err
}

// Set brings one service to want. It returns the number of changes that the kernel
// made, and its first refusal.
func (w *Writer) Set(want *health.Entry, now time.Time) (made int, err error) {
	have := w.services[want.ID]
	want, withheld := withholdWeights(&have, want, w.undividedPorts.ForService(ToService(want.Virtual)))
	defer w.noteWithheldServers(want.ID, withheld)
	want = keepPredecessors(&have, want)
	c := diffConditions{now, !now.Before(w.connFlushEndsAt), w.leavingOnPeers[want.ID]}
	e := diff(w.changeBuffer[:0], have, want, c)
	w.changeBuffer = e.changes
	if len(e.changes) == 0 {
		w.services[want.ID] = e.resultingService
		return 0, nil
	}
	if e.reordersServers {
		// The kernel would drop the entries of a server that is deleted only to be added again.
		if sysctlErr := w.host.SetSysctl(sysctlExpireConnections, false); sysctlErr != nil {
			defer func() {
				err = errors.Join(err, fmt.Errorf("cannot put the servers in the order that the other directors have: %w", sysctlErr))
			}()
			c.mayReorder = false
			e = diff(w.changeBuffer[:0], have, want, c)
		}
	}
	refused, err := w.apply(e, now)
	if err != nil {
		return 0, err
	}
	made = len(e.changes) - len(refused)
	if len(refused) == 0 {
		w.services[want.ID] = e.resultingService
		return made, nil
	}
	switch op := e.changes[0].Op; {
	case refused[0] != nil && op == ipvs.AddService:
		return made, refused[0]
	case refused[0] != nil && op == ipvs.SetService:
		e.resultingService.Virtual = have.Virtual
	}
	w.services[want.ID] = e.resultingService
	first := slices.Min(slices.Collect(maps.Keys(refused)))
	return made, errors.Join(refused[first], w.ReadServers(want.ID, now))
}

// apply makes the changes of a serviceEdit. It turns sysctlExpireConnections on after servers were
// reordered, and before servers are deleted for good.
func (w *Writer) apply(e *serviceEdit, now time.Time) (map[int]error, error) {
	if !e.hasDeletions && !e.reordersServers {
		return w.kernel.Apply(e.changes)
	}
	refused, err := w.kernel.Apply(e.changes[:e.firstDeletionIndex])
	// The next call of TurnSysctlsOn tries again, and reports the error.
	_ = w.host.SetSysctl(sysctlExpireConnections, true)
	if err != nil {
		return nil, err
	}
	if e.hasDeletions {
		w.connFlushEndsAt = now.Add(connFlushDuration)
	}
	later, err := w.kernel.Apply(e.changes[e.firstDeletionIndex:])
	for i, refusal := range later {
		refused[e.firstDeletionIndex+i] = refusal
	}
	return refused, err
}

// Delete deletes a service with its real servers, if the kernel has it.
func (w *Writer) Delete(id health.ServiceID) error {
	refused, err := w.kernel.Apply([]ipvs.Change{{Op: ipvs.DeleteService, Service: ToService(health.Virtual{ID: id})}})
	if err = cmp.Or(err, refused[0]); err != nil && !errors.Is(err, unix.ESRCH) {
		return err
	}
	delete(w.services, id)
	w.connFlushEndsAt = time.Now().Add(connFlushDuration)
	return nil
}
