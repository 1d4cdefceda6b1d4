package track

import (
	"context"
	"encoding/binary"
	"hash/fnv"
	"slices"
	"time"

	"saru/internal/kernel/sysctl"
	"saru/internal/primary"
	"saru/internal/saru/host/tcpconns"
	"saru/internal/saru/settings"
)

// longestRecovery is for how long a database must listen and fail its check to count as a replica, if its
// replication uses no port of a named service.
const longestRecovery = 10 * time.Minute

// A databaseWatch adds to the results of a check for the primary what the kernel's sockets show.
type databaseWatch struct {
	tracker *settings.Tracker
	// listShares returns the shares that the tracker concerns.
	listShares func() []*settings.Share
	bootID     string

	run primary.Run
	// ownerByPort has the owner of the listener at each named port.
	ownerByPort map[uint16]tcpconns.Owner
	// failingSince is when the present run began to fail its check. It is zero while the check passes.
	failingSince time.Time
	replicates   bool
}

// watchDatabase returns a check for the primary whose results also describe the database.
func (s *Set) watchDatabase(t *settings.Tracker, check check) check {
	w := &databaseWatch{tracker: t, listShares: func() []*settings.Share {
		s.mu.Lock()
		defer s.mu.Unlock()
		return slices.DeleteFunc(slices.Clone(s.shares), func(share *settings.Share) bool { return !t.Concerns(share.ID) })
	}}
	// Without the boot's id, only the sockets tell two runs apart.
	w.bootID, _ = sysctl.Read("kernel/random/boot_id")
	return func(ctx context.Context) result {
		before := w.findRun()
		r := check(ctx)
		r.runBefore = before
		r.runAfter = w.findRun()
		r.replicates = w.judgeReplication(r)
		return r
	}
}

// findRun returns the database's present run. A failed look at the sockets must not pass for a restart,
// so it changes nothing. The prober, which looks at the same sockets, reports the error.
func (w *databaseWatch) findRun() primary.Run {
	var inodes []uint32
	ownerByPort := map[uint16]tcpconns.Owner{}
	for _, share := range w.listShares() {
		for _, service := range share.NamedServices() {
			listener, err := tcpconns.FindListener(service, share.VIPs)
			if err != nil {
				return w.run
			}
			if listener.Addr.IsValid() {
				inodes = append(inodes, listener.Inode)
				ownerByPort[service.Port] = listener.Owner
			}
		}
	}
	w.ownerByPort = ownerByPort
	if run := identifyRun(w.bootID, inodes); run != w.run {
		w.run = run
		w.forgetFailures()
	}
	return w.run
}

func (w *databaseWatch) forgetFailures() {
	w.failingSince = time.Time{}
	w.replicates = false
}

// judgeReplication reports whether the database has shown that it is a replica since its check last passed.
func (w *databaseWatch) judgeReplication(r result) bool {
	if r.passed != w.tracker.Invert || !w.run.Listens {
		w.forgetFailures()
		return false
	}
	if w.failingSince.IsZero() {
		w.failingSince = time.Now()
	}
	w.replicates = w.replicates || time.Since(w.failingSince) > longestRecovery || w.callsOtherDatabase()
	return w.replicates
}

// callsOtherDatabase reports whether the database itself has a connection to its port on another host,
// as a replica has to its primary. A pooler or a job on this host must not pass for that.
func (w *databaseWatch) callsOtherDatabase() bool {
	for port, owner := range w.ownerByPort {
		// After an error the next check looks again.
		if found, _ := tcpconns.HasConnectionTo(port, owner); found {
			return true
		}
	}
	return false
}

// identifyRun names a run by its sockets. The kernel counts their inodes upwards, and anew after each boot.
func identifyRun(bootID string, inodes []uint32) primary.Run {
	id := []byte(bootID)
	for _, inode := range inodes {
		id = binary.BigEndian.AppendUint32(id, inode)
	}
	hash := fnv.New64a()
	hash.Write(id)
	return primary.Run{ID: hash.Sum64(), Listens: len(inodes) > 0}
}
