package saru

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"saru/internal/control"
	"saru/internal/ownership"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
)

// ownership says which established flows this director serves now: none when
// its lease has lapsed.
func (d *daemon) ownership(ctx context.Context) (*ownership.Report, error) {
	s := d.current()
	if len(s.VIPs) == 0 {
		return nil, errNoShare
	}
	var serves partition.Set
	err := d.engine.Do(ctx, func(c *membership.Core, now time.Duration) {
		if snap := c.Snapshot(now); snap.LeaseLeft > 0 {
			serves = snap.Rest
		}
	})
	if err != nil {
		return nil, fmt.Errorf("the engine does not answer: %w", err)
	}
	told := ownership.NewReport(s.Plan(), serves)
	told.ID, told.Probers = d.planID(s), d.clients.Probers()
	return told, nil
}

func (d *daemon) planID(s *settings.Share) string {
	p := d.lastPlan.Load()
	if p == nil || p.of != s {
		p = &planID{s, settings.ShapeText(s.Shape())}
		d.lastPlan.Store(p)
	}
	return p.id
}

// siblingWithin bounds the wait for another share's ownership. syncd ignores a stale
// answer, so one share must not delay the others.
const siblingWithin = ownership.MaxReportAge / 8

// siblingOwnership is ownership for another share of this process, without the plan if
// it is known; nil while this one does not run. It is asked four times a second, so
// not by its socket.
func (d *daemon) siblingOwnership(ctx context.Context, known string) *ownership.Report {
	d.running.RLock()
	defer d.running.RUnlock()
	if d.inner == nil || d.inner.Err() != nil {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.inner, cancel)()
	told, err := d.ownership(ctx)
	if err != nil {
		return nil
	}
	told.OmitKnownPlan(known)
	return told
}

// runs lets siblings ask until the engine's context ends.
func (d *daemon) runs(inner context.Context) {
	d.running.Lock()
	defer d.running.Unlock()
	d.inner = inner
}

// ended returns when no sibling asks any more, nor will.
func (d *daemon) ended() {
	d.running.Lock()
	defer d.running.Unlock()
	d.inner = nil
}

// allOwnership adds the other shares of this process, as many as answer, to the
// first's. It leaves out the plans that are known.
func (d *daemon) allOwnership(ctx context.Context, known string) (*ownership.Report, error) {
	told, err := d.ownership(ctx)
	if err != nil {
		return nil, err
	}
	return d.withSiblings(ctx, told, known), nil
}

// withSiblings adds the other shares to told, which is the first share's.
func (d *daemon) withSiblings(ctx context.Context, told *ownership.Report, known string) *ownership.Report {
	told.OmitKnownPlan(known)
	ctx, cancel := context.WithTimeout(ctx, siblingWithin)
	defer cancel()
	others := make([]*ownership.Report, len(d.siblings))
	var wg sync.WaitGroup
	for i := range d.siblings {
		wg.Go(func() { others[i] = d.siblings[i].Load().siblingOwnership(ctx, known) })
	}
	wg.Wait()
	for _, t := range others {
		if t != nil {
			told.Others = append(told.Others, *t)
		}
	}
	return told
}

// serveOwnership answers GET /ownership, for the syncd beside us.
func (d *daemon) serveOwnership(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
	defer cancel()
	told, err := d.allOwnership(ctx, r.URL.Query().Get("known"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	control.WriteJSON(w, told)
}
