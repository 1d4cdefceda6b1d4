package saru

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/prefix"
	"saru/internal/base/task"
	"saru/internal/saru/api/remote"
	"saru/internal/saru/fault"
	"saru/internal/saru/lease/addrlist"
	"saru/internal/saru/settings"
)

// This file has what a director needs to know of directors that have other addresses. Heartbeats
// show only that the lists differ.

// addressComparisonInterval is how often a director looks for directors with other addresses.
const addressComparisonInterval = time.Second

// An addressReport is the answer to another director's GET /addresses.
type addressReport struct {
	addrlist.Director
	// ListID is the hash by which the director's heartbeats identify VIPs.
	ListID   uint64            `json:"list_id,string"`
	Division settings.Division `json:"division"`
	// IsInherited is set if Division was derived for other addresses than VIPs.
	IsInherited bool `json:"inherited"`
}

func (rs *runningShare) encodeAddressReport() ([]byte, error) {
	s := rs.loadCurrentSettings()
	return json.Marshal(addressReport{rs.describeOwnAddresses(s), s.ShapeWithoutServices(), s.Division(), s.HasInheritedDivision()})
}

// describeOwnAddresses returns the addresses of s, which are the current settings, and those of
// this director's other shares.
func (rs *runningShare) describeOwnAddresses(s *settings.Share) addrlist.Director {
	now := time.Now()
	d := addrlist.Director{
		List:     addrlist.List{VIPs: s.VIPs, Since: rs.share.heldAddresses.Load().Since}.AsOf(now),
		GivesWay: rs.addresses.givesWay.Load(), ListByOtherShare: map[int]addrlist.List{}, Now: now,
	}
	for _, sh := range rs.process.shares {
		if held := sh.heldAddresses.Load(); sh != rs.share && held != nil {
			d.ListByOtherShare[sh.id] = held.AsOf(now)
		}
	}
	return d
}

// recordHeldAddresses sets sh.heldAddresses.
func (sh *share) recordHeldAddresses(vips []netip.Prefix) {
	held := &addrlist.List{VIPs: vips, Since: time.Now()}
	if old := sh.heldAddresses.Load(); old == nil || !slices.Equal(old.VIPs, vips) {
		sh.heldAddresses.Store(held)
	}
}

func (rs *runningShare) fetchAddressReport(ctx context.Context, director string) (r addressReport, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, reportFetchTimeout)
	defer cancel()
	askedAt := time.Now()
	encoded, err := rs.askDirector(ctx, &remote.Request{From: rs.startSettings.NodeName, To: director, Method: http.MethodGet, Resource: "/addresses"})
	if err == nil {
		err = json.Unmarshal(encoded, &r)
		r.ConvertToLocalClock(askedAt, time.Now())
	}
	if err == nil && len(r.VIPs) > settings.MaxVIPs {
		err = fmt.Errorf("it has %d addresses", len(r.VIPs))
	}
	if err != nil {
		rs.log.Debug("cannot fetch a director's addresses", "director", director, "err", err)
	}
	return r, err == nil
}

// findCommonVIPs returns the virtual addresses that all directors have. A test of any other address
// would fail through a director that is in order. The result is empty until all lists are known.
func (rs *runningShare) findCommonVIPs(ctx context.Context) []netip.Prefix {
	own := rs.loadVIPs()
	common := own
	others, _ := rs.engine.DirectorsWithOtherAddresses(ctx) // It fails only when ctx has ended.
	c := &rs.addresses
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, listID := range others {
		r := c.reportByDirector[name]
		if r.ListID != listID {
			task.Wake(c.fetchRequests)
			return nil
		}
		if !r.IsOutsider(own) {
			common = prefix.Intersect(common, r.VIPs)
		}
	}
	return common
}

// compareAddresses fetches the lists of the directors that have other addresses, and reports what
// the difference means, until ctx ends. It asks again and again, because a report also has parts
// that no heartbeat identifies.
func (rs *runningShare) compareAddresses(ctx context.Context) error {
	c := &rs.addresses
	var differsSince time.Time
	for {
		others, err := rs.engine.DirectorsWithOtherAddresses(ctx)
		if err != nil {
			return nil // The call fails only when ctx has ended.
		}
		if differed := !differsSince.IsZero(); differed || len(others) > 0 {
			if !differed {
				differsSince = time.Now()
			}
			rs.compareAddressesOnce(ctx, others, time.Since(differsSince))
		}
		if len(others) == 0 {
			differsSince = time.Time{}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-c.fetchRequests:
		case <-time.After(task.UntilNextPeriod(addressComparisonInterval)):
		}
	}
}

// compareAddressesOnce is one round of compareAddresses. A report that cannot be fetched again
// stays valid for as long as its director's list does.
func (rs *runningShare) compareAddressesOnce(ctx context.Context, listIDByDirector map[string]uint64, differsFor time.Duration) {
	c := &rs.addresses
	reports := map[string]addressReport{}
	directors := map[string]addrlist.Director{}
	compared := map[string]uint64{}
	for name, listID := range listIDByDirector {
		r, ok := rs.fetchAddressReport(ctx, name)
		if !ok {
			r = c.reportByDirector[name] // Only this goroutine writes the map.
		}
		if r.ListID == listID {
			reports[name] = addressReport{Director: r.Director, ListID: listID}
			directors[name] = r.Director
			compared[name] = listID
		}
	}
	c.mu.Lock()
	c.reportByDirector = reports
	c.mu.Unlock()
	f := addrlist.Compare(rs.startSettings.NodeName, rs.describeOwnAddresses(rs.loadCurrentSettings()).List, directors, differsFor)
	c.givesWay.Store(f.JoinRule != fault.JoinAlways)
	rs.engine.SetAddressComparison(ctx, compared, f)
}

// findOtherShareWith returns a fault unless it is sure that no other share has any of vips, on any
// director that is heard (rule A8).
func (rs *runningShare) findOtherShareWith(ctx context.Context, vips []netip.Prefix) fault.Fault {
	if len(rs.process.shares) == 1 {
		return fault.Fault{}
	}
	snap, _ := rs.engine.Snapshot(ctx) // It fails only when ctx has ended, and then so does the change.
	for i, m := range snap.Members {
		if m.Role != "director" || i > 0 && !m.Heard {
			continue
		}
		r, ok := rs.fetchAddressReport(ctx, m.Name)
		if !ok {
			return fault.Fault{Message: "cannot ask " + m.Name + " whether another share has the new addresses", Remedy: "open the port of cluster.bind between the directors for TCP"}
		}
		if text, _ := r.FindInOtherShare(m.Name, vips); text != "" {
			return fault.Fault{Message: text, Remedy: "remove it from that share there, and reload; two shares can swap addresses only in two steps"}
		}
	}
	return fault.Fault{}
}

// findDivisionToJoin implements services.DivisionUpdater.FindDivisionToJoin. A director that has
// merely other services gets none, and stays out.
func (rs *runningShare) findDivisionToJoin(ctx context.Context) (settings.Division, bool) {
	name, _ := rs.engine.DirectorWithOtherDivision(ctx) // It fails only when ctx has ended.
	if name == "" {
		return settings.Division{}, false
	}
	r, ok := rs.fetchAddressReport(ctx, name)
	return r.Division, ok && (r.IsInherited || r.ListID != rs.loadCurrentSettings().ShapeWithoutServices())
}
