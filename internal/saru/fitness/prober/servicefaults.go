package prober

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/printable"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/settings"
)

const (
	// serviceFaultDelay is for how long a fault of services must last before it is set or reworded. It
	// lets the reports of all directors arrive.
	serviceFaultDelay = 2 * time.Second
	// scatterFaultDelay replaces it for scattered failures, so that a short burst raises no alarm.
	scatterFaultDelay = 12 * time.Second
)

// A delayedFault holds a fault back for some time.
type delayedFault struct {
	reported, pending fault.Fault
	pendingAt         time.Duration
}

// update returns whether f is to be reported now. The end of a fault always is.
func (d *delayedFault) update(now time.Duration, f fault.Fault, delay time.Duration) (isDue bool) {
	if d.pending == d.reported {
		d.pendingAt = now
	}
	d.pending = f
	isTooNew := f.IsActive() && now-d.pendingAt < delay
	if f == d.reported || isTooNew {
		return false
	}
	d.reported = f
	return true
}

// An unansweredService is one whose probes fail through all directors, or through this one.
type unansweredService struct {
	addr            netip.AddrPort
	wasEverAnswered bool
	// isBlocked means that the clients of some director contradict the probes.
	isBlocked bool
}

// listUnansweredServices leaves out the services whose listener is missing, which have a fault of their own.
func (m *Monitor) listUnansweredServices(p *probePath) (all []unansweredService) {
	services, reported, everAnswered := p.scheduler.ServiceResults()
	here := proberules.ListFailedServices(m.ownName, p.reportByDirector)
	everywhere := reported.Failing &^ reported.Answered
	blocked := p.findBlockedServices(reported.ListID)
	for i, s := range services {
		switch {
		case m.lacksListenerAt(s.Addr):
		case here.Has(i):
			all = append(all, unansweredService{s.Addr, true, false})
		case !everywhere.Has(i):
		case !m.isPortOfOtherAddress(s.Addr), p.clients.blockedServices.Has(i):
			all = append(all, unansweredService{s.Addr, everAnswered.Has(i), blocked.Has(i)})
		}
	}
	return all
}

// isPortOfOtherAddress reports whether only share.probe_ports names addr, and another address has that port.
func (m *Monitor) isPortOfOtherAddress(addr netip.AddrPort) bool {
	i := slices.IndexFunc(m.named, func(v settings.Service) bool { return v.Covers(addr) })
	return i >= 0 && !m.named[i].Addr.IsValid() && m.isAnsweredAnywhere(m.named[i])
}

// isAnsweredAnywhere reports whether probes of a service are accepted through any director.
func (m *Monitor) isAnsweredAnywhere(v settings.Service) bool {
	for _, p := range m.listDirectPaths() {
		services, reported, _ := p.scheduler.ServiceResults()
		for i, s := range services {
			if reported.Answered.Has(i) && v.Covers(s.Addr) {
				return true
			}
		}
	}
	return false
}

// reportServiceFaults reports the services that fail while others work. A director reports what all
// have found, because in mode single the one that has the clients sends no probes.
func (m *Monitor) reportServiceFaults(ctx context.Context) {
	var idle, down, blocked []netip.AddrPort
	isScattered := false
	for _, p := range m.listDirectPaths() {
		if !p.canProbe() {
			continue
		}
		_, reported, _ := p.scheduler.ServiceResults()
		isScattered = isScattered || reported.HasScatteredFailures
		for _, s := range m.listUnansweredServices(p) {
			switch {
			case !m.hasClients():
				// The probes say nothing about a standby.
			case s.isBlocked:
				blocked = append(blocked, s.addr)
			case s.wasEverAnswered || m.settings.UsesIPVS:
				down = append(down, s.addr)
			default:
				// A firewall may have kept the probes out from the start.
				idle = append(idle, s.addr)
			}
		}
	}
	remedy := "look at their servers and the firewalls"
	if m.settings.UsesIPVS {
		remedy = "look at the firewalls and their real servers: 'checkd check --probe' tests each"
	}
	m.reportServices(ctx, idle, fault.Fault{
		Subject: "idle", Impact: "some ports may have no server", Message: "nothing answers at " + listServices(idle),
		Remedy: "start their servers, or take them out of share.services or share.probe_ports",
	})
	m.reportServices(ctx, down, fault.Fault{
		Subject: "down", FailsClients: true, Impact: "the clients of some services get nothing",
		Message: "connections to " + listServices(down) + " are not accepted", Remedy: remedy,
	})
	m.reportServices(ctx, blocked, fault.Fault{
		Subject: "blocked", Impact: fault.ImpactOfBlockedProbes,
		Message: "probes of " + listServices(blocked) + " are blocked, while clients are answered", Remedy: fault.RemedyForBlockedProbes,
	})
	scattered := fault.Fault{Source: fault.SourceProbedServices, Subject: "partial"}
	if isScattered {
		scattered.Impact = "some clients may fail"
		scattered.Message = "a part of the probes is not accepted"
		scattered.Remedy = "look for a link that loses packets, a full server, or a dead real server"
	}
	m.reportDelayed(ctx, scattered, scatterFaultDelay)
}

// reportServices reports f about some services, or its end if there are none.
func (m *Monitor) reportServices(ctx context.Context, addrs []netip.AddrPort, f fault.Fault) {
	if len(addrs) == 0 {
		f = fault.Fault{Subject: f.Subject}
	}
	f.Source = fault.SourceProbedServices
	f.About = fault.NewNames(fault.SelectListed(printable.Strings(addrs), len(addrs))...)
	m.reportDelayed(ctx, f, serviceFaultDelay)
}

func (m *Monitor) reportDelayed(ctx context.Context, f fault.Fault, delay time.Duration) {
	delayed := m.serviceFaultBySubject[f.Subject]
	if delayed.update(m.now(), f, delay) {
		m.cfg.Engine.SetFault(ctx, f)
	}
	m.serviceFaultBySubject[f.Subject] = delayed
}

func listServices(addrs []netip.AddrPort) string {
	return fault.List(printable.Strings(addrs), len(addrs))
}
