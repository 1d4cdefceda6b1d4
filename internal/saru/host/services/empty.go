package services

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/ipvs"
)

const (
	// maxRowsPerScan bounds the services and real servers that one scan reads from IPVS, so a round
	// over a large table takes several scans.
	maxRowsPerScan = 512
	// minEmptyScans is above 1 because a service is added before its servers.
	minEmptyScans = 2
	// minFullScans outlasts a short burst of connections.
	minFullScans = 4
)

// Checkd is what this package asks about the local checkd.
type Checkd interface {
	// IsExpected reports whether checkd belongs on this director.
	IsExpected() bool
	// ServicesWithoutServers returns the share's services that have no real server, if checkd
	// knows all services.
	ServicesWithoutServers() (firstNames []string, count int, isKnown bool)
}

// A finding is what the latest scans have seen of a service that takes no connections.
type finding struct {
	// emptyScans and fullScans count the scans in a row in which the service had no real server with a
	// weight, or only such at their upper threshold.
	emptyScans, fullScans int
	// connsByFullServer has the connections of each server that IPVS takes for overloaded.
	connsByFullServer map[netip.AddrPort]uint32
}

// next returns the finding after another scan, and whether there is anything to remember.
func (f finding) next(dests []ipvs.Dest) (next finding, isNotable bool) {
	weighted := 0
	for _, d := range dests {
		if d.Weight == 0 {
			continue
		}
		weighted++
		if f.isOverloaded(d) {
			if next.connsByFullServer == nil {
				next.connsByFullServer = map[netip.AddrPort]uint32{}
			}
			next.connsByFullServer[d.Addr] = d.Active + d.Inactive
		}
	}
	switch {
	case weighted == 0:
		next.emptyScans = f.emptyScans + 1
	case weighted == len(next.connsByFullServer):
		next.fullScans = f.fullScans + 1
	}
	return next, weighted == 0 || len(next.connsByFullServer) > 0
}

// isOverloaded infers the flag IP_VS_DEST_F_OVERLOAD, which the kernel does not show. It is set at the
// upper threshold, and stays until the connections fall below the lower one, by default three quarters
// of the upper (ip_vs_bind_dest and ip_vs_unbind_dest in net/netfilter/ipvs/ip_vs_conn.c).
func (f finding) isOverloaded(d ipvs.Dest) bool {
	conns := d.Active + d.Inactive
	earlier, wasOverloaded := f.connsByFullServer[d.Addr]
	switch {
	case d.Upper == 0:
		return false
	case conns >= d.Upper:
		return true
	case !wasOverloaded || conns > earlier:
		return false
	case d.Lower > 0:
		return conns >= d.Lower
	}
	return 4*uint64(conns) >= 3*uint64(d.Upper)
}

// A serviceScanner finds the services in IPVS to which no real server is available.
type serviceScanner struct {
	Lister
	// nextIndex is the index of the service that has the next turn.
	nextIndex int
	// excessRows is what a large service has read beyond the quota, and the next scans make up for.
	excessRows    int
	findingByName map[string]finding
}

// scan reads a part of the services, and returns the sorted names of all that are known to be empty or full.
func (s *serviceScanner) scan(all []ipvs.Service) (empty, full []string, err error) {
	findings := map[string]finding{}
	read := func(service ipvs.Service) (rows int) {
		var dests []ipvs.Dest
		if err == nil {
			dests, err = s.ListRealServers(service)
		}
		name := serviceLabel(service)
		delete(findings, name)
		if f, isNotable := s.findingByName[name].next(dests); isNotable {
			findings[name] = f
		}
		return 1 + len(dests)
	}
	// The services with a finding have a quota of their own, so that their recovery shows soon.
	for i, rows := 0, 0; i < len(all) && len(s.findingByName) > 0; i++ {
		name := serviceLabel(all[i])
		if f, has := s.findingByName[name]; has {
			findings[name] = f
			if rows < maxRowsPerScan {
				rows += read(all[i])
			}
		}
	}
	rows := s.excessRows
	for n := 0; n < len(all) && rows < maxRowsPerScan; n++ {
		s.nextIndex = (s.nextIndex + 1) % len(all)
		rows += read(all[s.nextIndex])
	}
	s.excessRows = max(0, rows-maxRowsPerScan)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(findings)) {
		switch f := findings[name]; {
		case f.emptyScans >= minEmptyScans:
			empty = append(empty, name)
		case f.fullScans >= minFullScans:
			full = append(full, name)
		}
	}
	s.findingByName = findings
	return empty, full, nil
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

// fullServicesFault returns the fault of services whose servers are all at their limit, or its end. It
// moves nothing, because the other directors have the same limit and the same load.
func fullServicesFault(names []string) fault.Fault {
	f := fault.Fault{Source: fault.SourceServices, Subject: "full"}
	if len(names) == 0 {
		return f
	}
	f.FailsClients = true
	f.About = fault.ListServiceAddrs(names, len(names))
	f.Impact = "new connections to " + fault.List(names, len(names)) + " fail"
	f.Message = "every real server has reached its upper threshold of connections"
	f.Remedy = "raise 'upper' (uthreshold in keepalived), or add servers; closed connections count too, and 'ipvsadm -Ln --thresholds' shows the numbers"
	return f
}

// WatchEmptyServices reports the share's services that have no real server, or only full ones, until ctx ends.
func WatchEmptyServices(ctx context.Context, log *slog.Logger, vips func() []netip.Prefix, reader *Reader, checkd Checkd, report func(context.Context, fault.Fault)) error {
	var scanner serviceScanner
	defer scanner.Close()
	lastBySubject := map[string]fault.Fault{}
	update := func(f fault.Fault) {
		if last := lastBySubject[f.Subject]; f != last && (f.IsActive() || last.IsActive()) {
			lastBySubject[f.Subject] = f
			report(ctx, f)
		}
	}
	for task.AwaitNextPeriod(ctx, ReadInterval) {
		var empty, full []string
		all, err := reader.servicesOfVIPs(vips())
		if err == nil {
			empty, full, err = scanner.scan(all)
		}
		if err == nil {
			update(fullServicesFault(full))
		} else {
			// The DivisionUpdater gets the same error, and logs it as a warning.
			log.Debug("cannot read the real servers in IPVS", "err", err)
		}
		// checkd knows of an empty service sooner than the scans.
		if names, count, isKnown := checkd.ServicesWithoutServers(); isKnown {
			update(emptyServicesFault(names, count, checkd.IsExpected()))
		} else if err == nil {
			update(emptyServicesFault(empty, len(empty), checkd.IsExpected()))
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
