package table

import (
	"cmp"
	"context"
	"time"

	"saru/health"
	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
)

// Reading a real server from IPVS costs about a third as much as a connect check. So each
// audit reads only a part of the table, unless a service gives it a reason.
const (
	// auditsPerFullTable is the number of audits, one a second, over which the whole table is read
	// once.
	auditsPerFullTable = 10
	// minAuditRows is the least that one audit reads, so a small table is read whole each
	// time. Each service and each server counts as a row.
	minAuditRows = 64
	// maxAuditRows is the most that one audit reads. A round over a very large table therefore
	// takes longer.
	maxAuditRows = 4096
)

// An auditRotation goes round the table, and picks the services that each audit compares with
// the kernel.
type auditRotation struct {
	// nextIndex is the index of the service that has the next turn.
	nextIndex int
	// rowsReadOverQuota is how many rows earlier audits have read beyond their quota.
	rowsReadOverQuota int
}

// nextBatch returns the services of one audit: count services from first on, wrapping around
// at the table's end.
func (r *auditRotation) nextBatch(table health.Table) (first, count int) {
	if len(table) == 0 {
		return 0, 0
	}
	rows := 0
	for i := range table {
		rows += 1 + len(table[i].Rows)
	}
	first = r.nextIndex % len(table)
	r.rowsReadOverQuota = min(r.rowsReadOverQuota, rows) - min(max((rows+auditsPerFullTable-1)/auditsPerFullTable, minAuditRows), maxAuditRows)
	for ; r.rowsReadOverQuota < 0 && count < len(table); count++ {
		r.rowsReadOverQuota += 1 + len(table[(first+count)%len(table)].Rows)
	}
	r.nextIndex, r.rowsReadOverQuota = first+count, max(r.rowsReadOverQuota, 0)
	return first, count
}

// AuditEverySecond undoes the changes of other programs, which IPVS does not report.
// It also repeats refused changes, and deletes servers that have finished leaving.
func (k *Keeper) AuditEverySecond(ctx context.Context) error {
	var turns auditRotation
	return task.Every(ctx, time.Second, func() {
		k.turnSysctlsOn()
		for _, i := range k.servicesToAudit(&turns) {
			// The lock is taken for each service, so a verdict waits for one service at most.
			k.AuditService(i)
		}
		k.reportServersKeepingClients()
		k.exchangeLeavingServers()
	})
}

// reportServersKeepingClients tells the node which of the servers that this director misses keep
// clients whatever their weight, because only the kernel shows that.
func (k *Keeper) reportServersKeepingClients() {
	k.mu.Lock()
	defer k.mu.Unlock()
	missed := k.Node.MissedServersByService()
	keeping := map[health.Member]bool{}
	for i := range k.table {
		e := &k.table[i]
		for _, server := range missed[e.ID] {
			keeping[health.Member{Service: e.ID, Server: server}] = k.writer.KeepsClients(e, server)
		}
	}
	k.Node.SetServersKeepingClients(keeping)
}

// exchangeLeavingServers gives the writer's leaving servers to the peers, and theirs to the writer.
func (k *Keeper) exchangeLeavingServers() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.Node.SetLeavingServers(k.writer.LeavingServers())
	k.writer.SetServersLeavingOnPeers(k.Node.ServersLeavingOnPeers())
}

// servicesToAudit returns the indexes of the services to audit: those whose turn it is, those
// that are unfinished, and those that are missing or different in the kernel's list of
// services.
func (k *Keeper) servicesToAudit(turns *auditRotation) (due []int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.recordKernelResultLocked(allServices, cmp.Or(k.writer.ReadServices(), k.writeTimeoutsLocked())) {
		return nil
	}
	k.deleteUnconfiguredServicesLocked()
	k.updateUndividedPortsLocked()
	first, count := turns.nextBatch(k.table)
	for n := range k.table {
		i := (first + n) % len(k.table)
		if have, exists := k.writer.Service(k.table[i].ID); n < count || !exists || have.DiffersFromLastWrite() || k.hasPendingChangesLocked(i) {
			due = append(due, i)
		}
	}
	return due
}

// hasPendingChangesLocked reports whether the service at index i has a change that the kernel
// refused, or one that had to be put off.
func (k *Keeper) hasPendingChangesLocked(i int) bool {
	id := k.table[i].ID
	have, _ := k.writer.Service(id)
	return k.kernelErrorByService[id] != "" || have.HasPendingChanges
}

// AuditService compares the service at index i with the kernel, and repairs it.
func (k *Keeper) AuditService(i int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	// A reload may have shortened the table.
	if i >= len(k.table) {
		return
	}
	want, expected := &k.table[i], k.hasPendingChangesLocked(i)
	if err := k.writer.ReadServers(want.ID, time.Now()); err != nil {
		k.recordKernelResultLocked(want.ID, err)
	} else if k.writeEntryLocked(want) > 0 && !expected {
		k.counters.KernelRepairs++
		k.Events.Warnf(eventlog.KindKernelState, "restored %s, which another program had changed; to take a server out use 'checkd drain'", want.ID.Label())
	}
}
