package services

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/ipvs"
)

// A Readiness is how far keepalived, ldirectord or ipvsadm has filled IPVS for a share. A
// director whose IPVS is not ready would refuse its clients.
type Readiness uint8

// The values of Readiness, from best to worst.
const (
	// IPVSReady means that some service of the share has a real server with a weight above 0, or
	// that the share needs no IPVS.
	IPVSReady Readiness = iota
	// NoRealServers means that no service has such a real server. The director joins only if no
	// other director serves.
	NoRealServers
	// NoServices means that IPVS has no service of the share. The director does not join, and
	// gives its buckets away.
	NoServices
)

// Fault returns the fault of a director whose IPVS is in this state. It has no message if
// IPVS is ready. hasCheckd is true if checkd is the program that fills IPVS.
func (r Readiness) Fault(hasCheckd bool) fault.Fault {
	is := fault.Fault{Source: fault.SourceIPVS}
	switch r {
	case NoRealServers:
		is.JoinRule, is.Message = fault.JoinIfAlone, "waiting for a real server in IPVS"
		if hasCheckd {
			is.Message, is.Remedy = "waiting for checkd's first checks, or for a real server that passes them", seeCheckd
		}
	case NoServices:
		is.Harm = fault.HarmTotal
		is.JoinRule = fault.JoinNever
		is.FailsClients = true
		is.Impact, is.Message = "it cannot serve clients", "waiting for virtual services in IPVS: it has none for share.addresses"
		is.Remedy = `start checkd, keepalived or ldirectord, or use share.target = "local" if this machine answers clients itself`
		if hasCheckd {
			is.Message, is.Remedy = "waiting for checkd's first checks: IPVS has no service for share.addresses yet", seeCheckd
		}
	}
	return is
}

const seeCheckd = "see 'checkd status' if this lasts"

// readinessPollInterval is how often IPVS is polled. IPVS does not report changes by itself.
const readinessPollInterval = 200 * time.Millisecond

// A readinessReader reads a share's Readiness. While IPVS is ready it queries only one
// service, as there may be thousands.
type readinessReader struct {
	Lister
	vips []netip.Prefix

	readiness Readiness
	// readyService is a service that has a real server, while readiness is IPVSReady.
	readyService ipvs.Service
	// serviceCount is how many services the share had when they were last listed.
	serviceCount int
}

// read updates r.readiness. An error leaves it as it was.
func (r *readinessReader) read() error {
	if r.readiness == IPVSReady && IsServiceOfVIPs(r.vips, r.readyService) {
		if ok, err := r.hasUsableRealServer(r.readyService); ok || err != nil {
			return err
		}
	}
	all, err := r.listServices()
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(s ipvs.Service) bool { return !IsServiceOfVIPs(r.vips, s) })
	grows := len(all) > r.serviceCount
	r.serviceCount = len(all)
	// While the number of services still grows, the table is probably being loaded.
	if len(all) == 0 || grows && r.readiness == NoServices {
		r.readiness = NoServices
		return nil
	}
	for _, s := range all {
		ok, err := r.hasUsableRealServer(s)
		if err != nil {
			return err
		}
		if ok {
			r.readiness, r.readyService = IPVSReady, s
			return nil
		}
	}
	r.readiness = NoRealServers
	return nil
}

func (r *readinessReader) hasUsableRealServer(s ipvs.Service) (bool, error) {
	all, err := r.ListRealServers(s)
	return slices.ContainsFunc(all, func(d ipvs.Dest) bool { return d.Weight > 0 }), err
}

// WatchReadiness reports the fault of a share's IPVS at each change, until ctx ends.
func WatchReadiness(ctx context.Context, log *slog.Logger, vips func() []netip.Prefix, checkd Checkd, report func(context.Context, fault.Fault)) error {
	r := readinessReader{readiness: NoServices}
	defer r.Close()
	var last fault.Fault
	for isFirst := true; ; isFirst = false {
		r.vips = vips()
		if err := r.read(); err != nil {
			// The DivisionUpdater gets the same error, and logs it as a warning.
			log.Debug("cannot read IPVS", "err", err)
		}
		// A table that has services at the start gets one more reading before it is reported.
		isLoading := r.readiness == NoServices && r.serviceCount > 0 && isFirst
		if f := r.readiness.Fault(checkd.IsExpected()); f != last && !isLoading {
			last = f
			if f.IsActive() {
				log.Warn(f.Text())
			}
			report(ctx, f)
		}
		wait := task.UntilNextPeriod(readinessPollInterval)
		if r.readiness != IPVSReady {
			wait = ReadInterval / 2
		}
		if !task.Pause(ctx, wait) {
			return nil
		}
	}
}
