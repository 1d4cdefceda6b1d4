package services

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/ipvs"
)

// maxRowsPerScan bounds the services and real servers that one scan reads from IPVS, so a round
// over a large table takes several scans.
const maxRowsPerScan = 512

// Checkd is what this package asks about the local checkd.
type Checkd interface {
	// IsExpected reports whether checkd belongs on this director.
	IsExpected() bool
	// ServicesWithoutServers returns the share's services that have no real server, if checkd
	// knows all services.
	ServicesWithoutServers() (firstNames []string, count int, isKnown bool)
}

// An emptyServiceScanner finds the services in IPVS that have no real server with a weight.
type emptyServiceScanner struct {
	Lister
	// nextIndex is the index of the service that has the next turn.
	nextIndex int
	// emptyScansByName counts the scans in a row in which a service had no server.
	emptyScansByName map[string]int
}

// scan reads a part of the services, and returns the sorted names of all that are known to be
// empty. A service counts from its second scan on, because it is added before its servers.
func (s *emptyServiceScanner) scan(all []ipvs.Service) (empty []string, err error) {
	counts := map[string]int{}
	read := func(service ipvs.Service) (rows int) {
		var dests []ipvs.Dest
		if err == nil {
			dests, err = s.ListRealServers(service)
		}
		if name := serviceLabel(service); slices.ContainsFunc(dests, func(d ipvs.Dest) bool { return d.Weight > 0 }) {
			delete(counts, name)
		} else {
			counts[name] = s.emptyScansByName[name] + 1
		}
		return 1 + len(dests)
	}
	// The empty services have a quota of their own, so that their recovery shows soon.
	for i, rows := 0, 0; i < len(all) && len(s.emptyScansByName) > 0; i++ {
		name := serviceLabel(all[i])
		if n := s.emptyScansByName[name]; n > 0 {
			counts[name] = n
			if rows < maxRowsPerScan {
				rows += read(all[i])
			}
		}
	}
	for n, rows := 0, 0; n < len(all) && rows < maxRowsPerScan; n++ {
		s.nextIndex = (s.nextIndex + 1) % len(all)
		rows += read(all[s.nextIndex])
	}
	if err != nil {
		return nil, err
	}
	for name, n := range counts {
		if n > 1 {
			empty = append(empty, name)
		}
	}
	slices.Sort(empty)
	s.emptyScansByName = counts
	return empty, nil
}

// serviceLabel names a service as checkd does.
func serviceLabel(s ipvs.Service) string {
	switch {
	case s.FWMark != 0 && s.Family == unix.AF_INET6:
		return fmt.Sprint("fwm6 ", s.FWMark)
	case s.FWMark != 0:
		return fmt.Sprint("fwm ", s.FWMark)
	case s.Protocol == unix.IPPROTO_UDP:
		return "udp " + s.Addr.String()
	case s.Protocol == unix.IPPROTO_SCTP:
		return "sctp " + s.Addr.String()
	}
	return "tcp " + s.Addr.String()
}

// emptyServicesFault returns the fault of count services without servers, or its end.
func emptyServicesFault(names []string, count int, hasCheckd bool) fault.Fault {
	f := fault.Fault{Source: fault.SourceServices}
	if count == 0 {
		return f
	}
	f.FailsClients = true
	f.About = fault.ListServiceAddrs(names, count)
	f.Impact = "clients of " + fault.List(names, count) + " get no answer"
	f.Message = "no real server is up"
	f.Remedy = "check the real servers, and the program that fills IPVS"
	if hasCheckd {
		f.Remedy = "'checkd status' shows why"
	}
	return f
}

// WatchEmptyServices reports the share's services that have no real server, until ctx ends. It
// reads the real servers from IPVS only if checkd cannot tell.
func WatchEmptyServices(ctx context.Context, log *slog.Logger, vips func() []netip.Prefix, reader *Reader, checkd Checkd, report func(context.Context, fault.Fault)) error {
	var scanner emptyServiceScanner
	defer scanner.Close()
	last := emptyServicesFault(nil, 0, false)
	for task.AwaitNextPeriod(ctx, ReadInterval) {
		names, count, isKnown := checkd.ServicesWithoutServers()
		if isKnown {
			// If checkd goes, the fault must not end for the length of a scan.
			scanner.emptyScansByName = map[string]int{}
			for _, name := range names {
				scanner.emptyScansByName[name] = 1
			}
		} else {
			all, err := reader.servicesOfVIPs(vips())
			if err == nil {
				names, err = scanner.scan(all)
			}
			count = len(names)
			if err != nil {
				// The DivisionUpdater gets the same error, and logs it as a warning.
				log.Debug("cannot read the real servers in IPVS", "err", err)
				continue
			}
		}
		if f := emptyServicesFault(names, count, checkd.IsExpected()); f != last {
			last = f
			report(ctx, f)
		}
	}
	return nil
}

// servicesOfVIPs returns the services of the share with the addresses vips.
func (r *Reader) servicesOfVIPs(vips []netip.Prefix) (own []ipvs.Service, err error) {
	all, err := r.Services()
	for _, v := range all {
		if IsServiceOfVIPs(vips, v.Service) {
			own = append(own, v.Service)
		}
	}
	return own, err
}
