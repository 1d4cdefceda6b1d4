package prober

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/internal/saru/fault"
)

// A serviceState is how a service fails, if no director is to blame for that.
type serviceState uint8

const (
	// serviceIdle is a port of share.probe_ports that was never answered at one of the addresses.
	serviceIdle serviceState = iota
	// serviceDown means that no connection is accepted, although IPVS has the service, or
	// although some were accepted before.
	serviceDown
	// serviceFailsInPart means that some connections are accepted, and many are not.
	serviceFailsInPart
	// serviceBlocked means that some or all probes fail, while clients are answered.
	serviceBlocked
	serviceStateCount
)

const (
	// serviceFaultDelay is for how long the services of a fault must be the same before the fault
	// is set or reworded. It lets the reports of all directors arrive.
	serviceFaultDelay = time.Second
	// serviceRecoveryTime is how long all directors may need to notice that a service is back.
	// Meanwhile their reports look like those of a service that fails in part.
	serviceRecoveryTime = 5 * time.Second
	// maxNamedServices is how many services a fault names.
	maxNamedServices = 4
)

// A serviceResult is what all directors' probes show of one service.
type serviceResult struct {
	addr                                   netip.AddrPort
	isAnswered, isFailing, wasEverAnswered bool
	// isBlocked means that the clients of some director contradict the probes.
	isBlocked bool
}

// A serviceFaultTracker turns the results for single services into one fault for each
// serviceState. The zero value is ready for use.
type serviceFaultTracker struct {
	// outageByService has the services that lately accepted no connection at all.
	outageByService map[netip.AddrPort]serviceOutage
	faults          [serviceStateCount]delayedFault
}

type serviceOutage struct {
	state      serviceState
	lastSeenAt time.Duration
}

// A delayedFault holds a fault back until it has been the same for serviceFaultDelay.
type delayedFault struct {
	reported, pending      fault.Fault
	activeSince, pendingAt time.Duration
}

// update returns whether f is to be reported now. The end of a fault always is. A fault that keeps
// changing is reported once, and reworded when it has settled.
func (d *delayedFault) update(now time.Duration, f fault.Fault) (isDue bool) {
	if !d.pending.IsActive() {
		d.activeSince = now
	}
	if f != d.pending {
		d.pending = f
		d.pendingAt = now
	}
	since := d.pendingAt
	if !d.reported.IsActive() {
		since = d.activeSince
	}
	isTooNew := f.IsActive() && now-since < serviceFaultDelay
	if f.Message == d.reported.Message || isTooNew {
		return false
	}
	d.reported = f
	return true
}

// update returns the faults that have begun, changed or ended.
func (t *serviceFaultTracker) update(now time.Duration, results []serviceResult, usesIPVS bool) (changed []fault.Fault) {
	var addrs [serviceStateCount][]netip.AddrPort
	outages := map[netip.AddrPort]serviceOutage{}
	for _, r := range results {
		outage, hadOutage := t.outageByService[r.addr]
		hadRecentOutage := hadOutage && now-outage.lastSeenAt < serviceRecoveryTime
		switch {
		case !r.isFailing:
			continue
		case r.isBlocked:
			outage = serviceOutage{serviceBlocked, now}
		case r.isAnswered && !hadRecentOutage:
			addrs[serviceFailsInPart] = append(addrs[serviceFailsInPart], r.addr)
			continue
		case r.isAnswered:
			// The service is probably just recovering, so it keeps its state.
		case usesIPVS || r.wasEverAnswered:
			outage = serviceOutage{serviceDown, now}
		default:
			outage = serviceOutage{serviceIdle, now}
		}
		outages[r.addr] = outage
		addrs[outage.state] = append(addrs[outage.state], r.addr)
	}
	t.outageByService = outages
	for state := range serviceStateCount {
		if f := describeServiceFault(state, addrs[state], usesIPVS); t.faults[state].update(now, f) {
			changed = append(changed, f)
		}
	}
	return changed
}

// holdsFaultBack reports whether a fault has begun, and is not reported yet.
func (t *serviceFaultTracker) holdsFaultBack() bool {
	return slices.ContainsFunc(t.faults[:], func(d delayedFault) bool { return d.pending.IsActive() && !d.reported.IsActive() })
}

// describeServiceFault returns the fault of the services in one state. It has no message if there
// are none.
func describeServiceFault(state serviceState, addrs []netip.AddrPort, usesIPVS bool) fault.Fault {
	f := fault.Fault{Source: fault.SourceProbedServices, Subject: [...]string{"idle", "down", "partial", "blocked"}[state]}
	if len(addrs) == 0 {
		return f
	}
	var listed []string
	for _, a := range addrs[:min(len(addrs), maxNamedServices)] {
		listed = append(listed, a.String())
	}
	f.About = fault.NewNames(listed...)
	names := strings.Join(listed, ", ")
	if len(addrs) > maxNamedServices {
		names += " and more"
	}
	switch state {
	case serviceIdle:
		f.Impact = "some ports have no server"
		f.Message = "nothing answers at " + names
		f.Remedy = "start their servers, or take them out of share.addresses or share.probe_ports"
	case serviceBlocked:
		f.Impact = fault.ImpactOfBlockedProbes
		f.Remedy = fault.RemedyForBlockedProbes
		f.Message = "probes of " + names + " are blocked, while clients are answered"
	case serviceDown:
		f.FailsClients = true
		f.Impact = "the clients of some services get nothing"
		f.Message = "connections to " + names + " are accepted through no director"
		f.Remedy = "start their servers on the directors"
		if usesIPVS {
			f.Remedy = "look at their real servers: 'checkd check --probe' tests each"
		}
	case serviceFailsInPart:
		f.FailsClients = true
		f.Impact = "some clients get nothing"
		f.Message = "a steady part of the connections to " + names + " is not accepted"
		f.Remedy = "see that their servers run on every director, and that no link loses packets"
		if usesIPVS {
			f.Message += ", probably by a real server that is dead or lacks the virtual IP"
			f.Remedy = "'checkd check --probe' names it, and checkd's path check keeps it out"
		}
	}
	return f
}

// describeOwnLoss returns the fault of a director that keeps lost probes out of its reports. The loss
// must still raise an alarm, because its own link is only a suspect.
func describeOwnLoss(isActive bool) fault.Fault {
	f := fault.Fault{Source: fault.SourceProbedServices, Subject: "own link"}
	if isActive {
		f.Impact = "some clients may fail, now or after a failover"
		f.Message = "a part of its probes gets no answer, perhaps because its own link loses packets"
		f.Remedy = "look at its network card, its cable and its switch port, then at the other directors and the servers"
	}
	return f
}

// reportServiceFaults reports the services that fail while no director does. Every director reports
// what all have found, because in mode single the one that has the clients sends no probes.
func (m *Monitor) reportServiceFaults(ctx context.Context) {
	var results []serviceResult
	isAnyExcused := false
	for _, p := range m.paths {
		if !p.isViaRouter && p.canProbe() {
			results = appendServiceResults(results, p)
			isAnyExcused = isAnyExcused || p.scheduler.ExcusedServices() != 0
		}
	}
	for _, f := range m.serviceFaults.update(m.now(), results, m.settings.UsesIPVS) {
		m.cfg.Engine.SetFault(ctx, f)
	}
	// Health must not be good for a moment before the services' fault replaces this one.
	awaitsReplacement := m.ownLossFault.reported.IsActive() && m.serviceFaults.holdsFaultBack()
	if f := describeOwnLoss(isAnyExcused || awaitsReplacement); m.ownLossFault.update(m.now(), f) {
		m.cfg.Engine.SetFault(ctx, f)
	}
}

func appendServiceResults(results []serviceResult, p *probePath) []serviceResult {
	services, reported, everAnswered := p.scheduler.ServiceResults()
	blocked := p.findBlockedServices(reported.ListID)
	for i, service := range services {
		results = append(results, serviceResult{service.Addr, reported.Answered.Has(i), reported.Failing.Has(i), everAnswered.Has(i), blocked.Has(i)})
	}
	return results
}
