package services

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/base/task"
	"saru/internal/interdaemon/unmatched"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

const (
	// missingServiceInterval is the time between two comparisons of the addresses with IPVS.
	missingServiceInterval = 2 * ReadInterval
	// missingServiceDelay is how long an address must lack a service. It outlasts the time between
	// the reloads of saru and checkd.
	missingServiceDelay = 3 * time.Second
)

// DescribeUnmatched returns a warning if the shares' addresses and the services of checkd's file
// do not match, and otherwise "".
func DescribeUnmatched(cfg *settings.Config, configured []health.Service) string {
	first := cfg.Shares[0]
	// A witness runs no checkd, and a file without services may be left over.
	if !first.HasShare() || len(configured) == 0 && !first.ExpectsDaemon("checkd") {
		return ""
	}
	vips, ids := cfg.ListIPVSAddrs(0), unmatched.ListIDs(configured)
	var clauses []string
	add := func(names []string, singular, plural string) {
		if len(names) == 1 {
			clauses = append(clauses, names[0]+" "+singular)
		} else if len(names) > 1 {
			clauses = append(clauses, fault.List(names, len(names))+" "+plural)
		}
	}
	add(settings.VIPTexts(unmatched.FindAddrsWithoutService(vips, first.UnmatchedAddrs, ids)), "has no service", "have no service")
	unknown := printable.Strings(unmatched.DropOwnAddrs(unmatched.FindUnknownAddrs(append(vips, cfg.ListOtherKnownAddrs()...), ids)))
	add(unknown, "is in no share", "are in no share")
	if len(clauses) == 0 {
		return ""
	}
	return strings.Join(clauses, "; ") + "; compare share.addresses with listen in checkd.toml, or name what is intended in control.unmatched"
}

// A missingServiceFinder finds the addresses of a share that have lacked a service for a while.
type missingServiceFinder struct{ missingSince map[netip.Prefix]time.Time }

// update returns the fault for the services that IPVS has now, or its end.
func (m *missingServiceFinder) update(now time.Time, vips, accepted []netip.Prefix, all []VirtualService) fault.Fault {
	f := fault.Fault{Source: fault.SourceUnmatched, Subject: "without service"}
	// A share without any service has the fault of its Readiness.
	if !slices.ContainsFunc(all, func(v VirtualService) bool { return IsServiceOfVIPs(vips, v.Service) }) {
		m.missingSince = nil
		return f
	}
	ids := make([]health.ServiceID, len(all))
	for i, v := range all {
		ids[i] = health.ServiceID{Addr: v.Addr, Mark: v.FWMark, IPv6: v.Family == unix.AF_INET6}
	}
	var names []string
	missingSince := map[netip.Prefix]time.Time{}
	for _, v := range unmatched.FindAddrsWithoutService(vips, accepted, ids) {
		since, isOld := m.missingSince[v]
		if !isOld {
			since = now
		}
		missingSince[v] = since
		if now.Sub(since) >= missingServiceDelay {
			names = append(names, settings.VIPText(v))
		}
	}
	m.missingSince = missingSince
	if len(names) > 0 {
		// Clients are not known to fail, because a server on the director may answer them.
		list := fault.List(names, len(names))
		f.Impact, f.Message = "clients of "+list+" reach no real server", "IPVS has no service for "+list
		f.Remedy = "add a service or correct share.addresses; name a gateway or a local server's address in control.unmatched"
	}
	return f
}

// WatchMissingServices reports the share's addresses that have no service in IPVS, until ctx ends.
func WatchMissingServices(ctx context.Context, vips func() []netip.Prefix, config func() *settings.Config, reader *Reader, report func(context.Context, fault.Fault)) error {
	var finder missingServiceFinder
	last := finder.update(time.Now(), nil, nil, nil)
	for task.AwaitNextPeriod(ctx, missingServiceInterval) {
		var all []VirtualService
		cfg, vips := config(), vips()
		// If the only address lacks a service, the share has none, which WatchReadiness reports.
		if cfg.JudgesUnmatched() && len(vips) > 1 {
			var err error
			if all, err = reader.Services(); err != nil {
				// WatchReadiness gets the same error, and logs it.
				continue
			}
		}
		if f := finder.update(time.Now(), vips, cfg.Shares[0].UnmatchedAddrs, all); f != last {
			last = f
			report(ctx, f)
		}
	}
	return nil
}
