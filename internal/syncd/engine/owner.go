package engine

import (
	"context"
	"errors"
	"net/url"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/control"
	"saru/internal/ownership"
	"saru/internal/task"
)

// ownerEvery is how often saru is asked what it serves.
const ownerEvery = 250 * time.Millisecond

const (
	// insistEvery is the period in which insist announces a connection at most once.
	// Otherwise two directors that both serve it, as in a split of the clients'
	// network, would answer each other for ever.
	insistEvery = 10 * time.Second
	// insistMost bounds the connections announced in that period. Digests find the
	// others.
	insistMost = 1 << 16
)

// activeHere reports whether this director gets the packets of r's connection, so
// that the local kernel knows it best. saru's answer decides; without one, the last
// announcer counts as owner. known is false if saru names another owner that has
// not announced the connection yet.
func (e *Engine) activeHere(r *conntable.Record) (here, known bool) {
	own := e.passedHere(r)
	switch whose, _ := e.owner.OwnerOf(time.Now(), &r.Key); whose {
	case ownership.Here:
		return true, true
	case ownership.Elsewhere:
		return false, !own
	}
	return own, true
}

// passedHere reports whether the mirror shows that packets of r's connection passed
// this director: this node announced it last, and learnt it from its own kernel.
// Only then can a missing kernel entry mean that the connection ended. A record
// that peers restored after a restart may never have reached the kernel, and a lost
// one has left it (lost.go).
func (e *Engine) passedHere(r *conntable.Record) bool {
	return r.Version.Node == e.self && r.Flags&conntable.FlagRestored == 0
}

// servedHere reports whether saru names this director as the owner of r's
// connection.
func (e *Engine) servedHere(r *conntable.Record) bool {
	whose, _ := e.owner.OwnerOf(time.Now(), &r.Key)
	return whose == ownership.Here
}

// contested reports whether a peer's record r would delete a connection or
// overwrite a local update, although this director owned the connection when r was
// made. Then our record, copied to old, wins whatever the versions.
func (e *Engine) contested(r, old *conntable.Record) bool {
	whose, since := e.owner.OwnerOf(time.Now(), &r.Key)
	if whose != ownership.Here || !e.table.Lookup(r.Key, old) || old.Deleted || r.Version.Compare(old.Version) <= 0 {
		return false
	}
	if !e.isOurs(old.Version) && !r.Deleted {
		return false
	}
	// While the bucket was moving here, both directors' updates were valid.
	alone := time.Since(since) - ownership.SettleTime
	return e.clock.Now()-min(r.Version.Clock, e.clock.Now()) < uint64(alone/time.Microsecond)
}

// insisted holds the connections that insist announced in the current period of
// insistEvery.
type insisted struct {
	mu    sync.Mutex
	since time.Time
	keys  map[conntable.Key]struct{}
}

// first records k, and reports whether insist may announce it now.
func (i *insisted) first(k *conntable.Key) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if now := time.Now(); now.Sub(i.since) >= insistEvery {
		i.since, i.keys = now, map[conntable.Key]struct{}{}
	}
	if _, had := i.keys[*k]; had || len(i.keys) >= insistMost {
		return false
	}
	i.keys[*k] = struct{}{}
	return true
}

// followOwner polls saru for this director's buckets until ctx ends. Without an
// answer ownership is unknown, and versions decide.
func (e *Engine) followOwner(ctx context.Context) error {
	client := control.NewClient(e.saru)
	var last error
	for {
		var shares ownership.Report
		limited, cancel := context.WithTimeout(ctx, ownership.MaxReportAge/2)
		err := client.Get(limited, "/ownership?"+url.Values{"known": {e.owner.KnownPlans()}}.Encode(), &shares)
		cancel()
		if err == nil {
			err = e.owner.Update(time.Now(), &shares)
		}
		if (err == nil) != (last == nil) && !errors.Is(err, control.ErrNotRunning) {
			e.log.Debug("cannot read saru's shares", "known", err == nil, "err", err)
		}
		last = err
		if !task.Pause(ctx, ownerEvery) {
			return nil
		}
	}
}
