package saru

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"

	"saru/internal/prefix"
	"saru/internal/saru/remote"
	"saru/internal/saru/settings"
	"saru/internal/task"
)

// This file has what a director needs to know of directors that have other addresses. Heartbeats
// show only that the lists differ.

// An addressReport is the answer to another director's GET /addresses.
type addressReport struct {
	VIPs []netip.Prefix `json:"addresses"`
	// ListID is the hash by which the director's heartbeats identify VIPs.
	ListID   uint64            `json:"list_id,string"`
	Division settings.Division `json:"division"`
	// IsInherited is set if Division was derived for other addresses than VIPs.
	IsInherited bool `json:"inherited"`
}

func (rs *runningShare) encodeAddressReport() ([]byte, error) {
	s := rs.loadCurrentSettings()
	return json.Marshal(addressReport{s.VIPs, s.ShapeWithoutServices(), s.Division(), s.HasInheritedDivision()})
}

func (rs *runningShare) fetchAddressReport(ctx context.Context, director string) (r addressReport, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, reportFetchTimeout)
	defer cancel()
	encoded, err := rs.askDirector(ctx, &remote.Request{From: rs.startSettings.NodeName, To: director, Method: http.MethodGet, Resource: "/addresses"})
	if err == nil {
		err = json.Unmarshal(encoded, &r)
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
	common := rs.loadVIPs()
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
		common = prefix.Intersect(common, r.VIPs)
	}
	return common
}

// fetchOtherDirectorsAddresses fetches the lists that findCommonVIPs lacks, until ctx ends.
func (rs *runningShare) fetchOtherDirectorsAddresses(ctx context.Context) error {
	c := &rs.addresses
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.fetchRequests:
		}
		others, _ := rs.engine.DirectorsWithOtherAddresses(ctx) // It fails only when ctx has ended.
		reports := map[string]addressReport{}
		for name := range others {
			if r, ok := rs.fetchAddressReport(ctx, name); ok {
				reports[name] = addressReport{VIPs: r.VIPs, ListID: r.ListID}
			}
		}
		c.mu.Lock()
		c.reportByDirector = reports
		c.mu.Unlock()
	}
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
