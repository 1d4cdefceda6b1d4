package engine

import (
	"context"
	"errors"
	"net/url"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/daemon/control"
	"saru/internal/interdaemon/ownership"
)

// ownershipPollInterval is how often syncd asks saru which buckets it serves.
const ownershipPollInterval = 250 * time.Millisecond

const (
	// reassertPeriod is the period in which reassertLocal announces a connection at most once.
	// Otherwise two directors that both serve the connection, as in a split of the clients'
	// network, would answer each other for ever.
	reassertPeriod = 10 * time.Second
	// maxReassertions bounds the connections announced in one reassertPeriod. The comparison
	// of digests finds the others.
	maxReassertions = 1 << 16
)

// isActiveHere reports whether this director gets the packets of r's connection, so that the
// local kernel knows the connection best. saru's report decides; without one, the last
// announcer counts as owner. known is false if saru names another owner that has not announced
// the connection yet.
func (e *Engine) isActiveHere(r *conntable.Record) (here, known bool) {
	own := e.isFromLocalKernel(r)
	switch owner, _ := e.ownership.OwnerOf(time.Now(), &r.Key); owner {
	case ownership.OwnedHere:
		return true, true
	case ownership.OwnedElsewhere:
		return false, !own
	}
	return own, true
}

// isFromLocalKernel reports whether this node announced r last, and learnt it from its own
// kernel. Only then can a missing kernel entry mean that the connection ended. A record that
// peers restored after a restart may never have reached the kernel, and a lost one has left
// the kernel (lost.go).
func (e *Engine) isFromLocalKernel(r *conntable.Record) bool {
	return r.Version.Node == e.selfID && r.Flags&conntable.FlagRestored == 0
}

// isServedHere reports whether saru names this director as the owner of r's
// connection.
//
// The answer can be outdated for ownershipPollInterval after a move or a split, and for 2 s after
// saru has stalled. A connection that another director closed meanwhile, or during the split, can
// then count as established until its timeout. A client that has already reused the port can lose
// its new connection.
func (e *Engine) isServedHere(r *conntable.Record) bool {
	if e.isRouted(&r.Key) {
		return false // This saves a lock for each of the peers' records.
	}
	owner, _ := e.ownership.OwnerOf(time.Now(), &r.Key)
	return owner == ownership.OwnedHere
}

// isServedElsewhere reports whether saru names another director as the owner of k.
func (e *Engine) isServedElsewhere(k *conntable.Key) bool {
	owner, _ := e.ownership.OwnerOf(time.Now(), k)
	return owner == ownership.OwnedElsewhere
}

// isContested reports whether a peer's record r must be rejected although its version is
// newer: r would delete a connection or overwrite a local update, but this director served the
// connection when r was made. The mirror's record is copied to old.
func (e *Engine) isContested(r, old *conntable.Record) bool {
	owner, since := e.ownership.OwnerOf(time.Now(), &r.Key)
	if owner != ownership.OwnedHere || !e.mirror.Lookup(r.Key, old) || old.Deleted || r.Version.Compare(old.Version) <= 0 {
		return false
	}
	if !e.isFromThisRun(old.Version) && !r.Deleted {
		return false
	}
	// saru's report lags behind a move, and outlasts the lease of a saru that stalls. The
	// port's last connection must not replace one that the next owner has accepted meanwhile.
	if isNextConnOfPort(e.clock.Now(), r, old) || e.hasJustWoken() {
		return false
	}
	// While the bucket was moving here, both directors' updates were valid.
	soleOwnerFor := time.Since(since) - ownership.SettleTime
	return e.clock.Now()-min(r.Version.Clock, e.clock.Now()) < uint64(soleOwnerFor/time.Microsecond)
}

// hasJustWoken reports whether the peers' clocks show that this machine was paused a moment ago.
// saru's last report may then be much older than it seems. A wall clock that is set forward looks alike.
func (e *Engine) hasJustWoken() bool {
	const shortestPause = 200 * time.Millisecond
	before := e.clock.At(time.Now().Add(-ownership.MaxReportAge))
	return e.clock.Now() > before+uint64((ownership.MaxReportAge+shortestPause).Microseconds())
}

// isNextConnOfPort reports whether r shows that a client has reused the port of the closed
// connection old. now is a reading of Version.Clock.
func isNextConnOfPort(now uint64, r, old *conntable.Record) bool {
	if r.Deleted || !isClosedTCP(&old.Connection) {
		return false
	}
	// A peer that has missed the end of old reasserts it with a new version, but without a new packet.
	lastPacket := lastPacketClock(now, r.Timeout, r.Remaining)
	// The version of old is later than its end if this node has reasserted it too.
	closedAt := min(old.Version.Clock, lastPacketClock(now, old.Timeout, old.Remaining))
	if lastPacket+uint64(deadlineTolerance/time.Microsecond) < closedAt {
		return false
	}
	return !isClosedTCP(&r.Connection) || r.Dest != old.Dest
}

// A reassertLimiter holds the connections that reassertLocal has announced in the current
// reassertPeriod.
type reassertLimiter struct {
	mu          sync.Mutex
	periodStart time.Time
	keys        map[conntable.Key]struct{}
}

// allow records k, and reports whether reassertLocal may announce it now.
func (l *reassertLimiter) allow(k *conntable.Key) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); now.Sub(l.periodStart) >= reassertPeriod {
		l.periodStart, l.keys = now, map[conntable.Key]struct{}{}
	}
	if _, had := l.keys[*k]; had || len(l.keys) >= maxReassertions {
		return false
	}
	l.keys[*k] = struct{}{}
	return true
}

// pollOwnership polls saru for this director's buckets until ctx ends. Without an
// answer ownership is unknown, and versions decide.
func (e *Engine) pollOwnership(ctx context.Context) error {
	client := control.NewPollingClient(e.saruSocket)
	defer client.Close()
	var lastErr, lastStoreErr error
	for {
		var report ownership.Report
		limited, cancel := context.WithTimeout(ctx, ownership.MaxReportAge/2)
		err := client.Get(limited, "/ownership?"+url.Values{"known": {e.ownership.KnownPlanIDs()}}.Encode(), &report)
		cancel()
		if err == nil {
			err = e.ownership.Update(time.Now(), &report)
		}
		if errors.Is(err, control.ErrNotRunning) {
			// A dead saru's buckets move before its last report would expire.
			e.ownership.ExpireReport()
		} else if (err == nil) != (lastErr == nil) {
			e.log.Debug("cannot read saru's shares", "known", err == nil, "err", err)
		}
		storeErr := e.routedFile.store(e.ownership.RoutedShares())
		if storeErr != nil && lastStoreErr == nil {
			e.log.Warn("cannot store which addresses are routed; a restart without saru would forget them", "err", storeErr)
		}
		lastErr, lastStoreErr = err, storeErr
		if !task.AwaitNextPeriod(ctx, ownershipPollInterval) {
			return nil
		}
	}
}
