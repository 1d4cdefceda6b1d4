package checkd

import (
	"context"
	"time"

	"saru/health"
	"saru/internal/eventlog"
	"saru/internal/task"
)

// Reading a real server from IPVS costs about a third as much as a connect check. So each
// audit reads only a part of the table, unless a service gives it a reason.
const (
	auditsPerRound = 10   // In so many audits each service has one turn.
	fewestAudited  = 64   // A table with so few services and servers is read whole each time.
	mostAudited    = 4096 // A table of more than ten times as many takes longer for a round.
)

// A rota decides whose turn it is to be audited.
type rota struct {
	next int // This is the index of the service that has the next turn.
	debt int // Earlier audits have read so many rows more than their part.
}

// take returns the services of one audit: count services from first on, around the table's end.
func (r *rota) take(table health.Table) (first, count int) {
	if len(table) == 0 {
		return 0, 0
	}
	rows := 0
	for i := range table {
		rows += 1 + len(table[i].Rows)
	}
	first = r.next % len(table)
	r.debt = min(r.debt, rows) - min(max((rows+auditsPerRound-1)/auditsPerRound, fewestAudited), mostAudited)
	for ; r.debt < 0 && count < len(table); count++ {
		r.debt += 1 + len(table[(first+count)%len(table)].Rows)
	}
	r.next, r.debt = first+count, max(r.debt, 0)
	return first, count
}

// auditEverySecond undoes the changes of other programs, which IPVS does not report.
// It also repeats refused changes, and deletes servers that have finished leaving.
func (k *keeper) auditEverySecond(ctx context.Context) error {
	var turns rota
	return task.Every(ctx, time.Second, func() {
		for _, i := range k.due(&turns) {
			k.audit(i) // a verdict waits for one service at most
		}
	})
}

// due returns the indexes of the services to audit: those whose turn it is, those that are
// unfinished, and those that are missing or different in the kernel's list of services.
func (k *keeper) due(turns *rota) (due []int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.recordLocked(wholeTable, k.writer.List()) {
		return nil
	}
	k.retireLocked()
	first, count := turns.take(k.table)
	for n := range k.table {
		i := (first + n) % len(k.table)
		if have, exists := k.writer.Service(k.table[i].ID); n < count || !exists || have.Altered() || k.unfinishedLocked(i) {
			due = append(due, i)
		}
	}
	return due
}

// unfinishedLocked reports whether a service has a refused change, or one that had to wait.
func (k *keeper) unfinishedLocked(i int) bool {
	id := k.table[i].ID
	have, _ := k.writer.Service(id)
	return k.failures[id] != "" || have.Unfinished
}

func (k *keeper) audit(i int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if i >= len(k.table) { // after a reload
		return
	}
	want, expected := &k.table[i], k.unfinishedLocked(i)
	if err := k.writer.Read(want.ID, time.Now()); err != nil {
		k.recordLocked(want.ID, err)
	} else if k.writeLocked(want) > 0 && !expected {
		k.counters.Repairs++
		k.events.warn(eventlog.Kernel, "restored %s, which another program had changed; to take a server out use 'checkd drain'", want.ID.Label())
	}
}
