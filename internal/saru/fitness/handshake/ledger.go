package handshake

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"saru/internal/saru/fault"
)

// RoundInterval is the time between two rounds.
const RoundInterval = time.Second

const maxServices = 1024

// An Offer is what the configuration or IPVS says about a port of a virtual address. The ports that
// nobody has named count as one service for each address, with port 0.
type Offer uint8

// The offers.
const (
	Unnamed Offer = iota // Its served clients count, and its failures do not.
	Named
	// NamedByMark is a port that a service with a firewall mark or with port 0 may cover.
	NamedByMark
	NotOffered
)

// A Round is the input of Ledger.AddRound.
type Round struct {
	// Samples has the handshakes of this director's own clients.
	Samples []Sample
	// IsStandingBy means that the director takes no new clients, so that its past ones no longer matter.
	IsStandingBy bool
	FindOffer    func(netip.AddrPort) Offer
}

// Findings is what a director's clients have shown.
type Findings struct {
	FactsByService map[netip.AddrPort]Facts
	Summary        Summary
	// IsAnySuspect means that the next rounds need Sampler.WatchClosely.
	IsAnySuspect bool
	// IsBlind means that the kernel has refused the sampler, so that nothing is known of clients.
	IsBlind bool
	// These count handshakes since the start. Those beyond the limit of services are Skipped.
	Completed, Unanswered, Skipped uint64
}

// A Summary tells 'saru push' whom a change affects.
type Summary struct {
	// CountByAddr counts the recent clients of each virtual address, at its busiest port.
	CountByAddr map[netip.Addr]int `json:"clients"`
	// FailsClients means that some service has Facts.DoKnownClientsFail.
	FailsClients bool `json:"fails_clients"`
}

// A Ledger sorts the samples of one share by service. The zero value is ready for use.
type Ledger struct {
	recordByService                map[netip.AddrPort]*serviceRecord
	roundBeganAt                   time.Time
	completed, unanswered, skipped uint64
}

// AddRound takes the round that ends now.
func (l *Ledger) AddRound(now time.Time, round Round) *Findings {
	if l.recordByService == nil {
		l.recordByService = map[netip.AddrPort]*serviceRecord{}
		l.roundBeganAt = now
	}
	for _, r := range l.recordByService {
		r.beginRound()
	}
	for _, s := range round.Samples {
		l.addSample(s, round.FindOffer(s.Service))
	}
	l.roundBeganAt = now

	f := &Findings{FactsByService: map[netip.AddrPort]Facts{}, Completed: l.completed, Unanswered: l.unanswered, Skipped: l.skipped}
	f.Summary.CountByAddr = map[netip.Addr]int{}
	for service, r := range l.recordByService {
		if round.IsStandingBy {
			r.standBy()
		}
		if count := r.forgetOldClients(now); count > f.Summary.CountByAddr[service.Addr()] {
			f.Summary.CountByAddr[service.Addr()] = count
		}
		r.endRound()
		f.FactsByService[service] = r.Facts
		f.Summary.FailsClients = f.Summary.FailsClients || r.DoKnownClientsFail
		f.IsAnySuspect = f.IsAnySuspect || r.isSuspect()
	}
	maps.DeleteFunc(l.recordByService, func(service netip.AddrPort, r *serviceRecord) bool {
		isGone := len(r.servedAtByClient) == 0 && service.Port() != 0 && round.FindOffer(service) != Named
		return isGone || r.isEmpty()
	})
	return f
}

func (l *Ledger) addSample(s Sample, offer Offer) {
	hasFailed := s.State == Waiting && s.Age == maxAge && offer != Unnamed
	isUndecided := !s.isServed() && !hasFailed
	if isUndecided || offer == NotOffered {
		return
	}
	service := s.Service
	if offer != Named {
		service = netip.AddrPortFrom(service.Addr(), 0)
	}
	if l.recordByService[service] == nil {
		if len(l.recordByService) >= maxServices {
			l.skipped++
			return
		}
		l.recordByService[service] = newServiceRecord()
	}
	addr := s.Client.Addr().As16()
	client := xxhash.Sum64(addr[:])
	if hasFailed {
		l.unanswered++
		l.recordByService[service].addFailure(client)
		return
	}
	if s.State == Completed {
		l.completed++
	}
	l.recordByService[service].addServedClient(l.roundBeganAt, client)
}

// Fault returns the fault of the services whose known clients fail. It has no message if there are none.
// Where probes are accepted at the same service, the clients may be kept out on purpose.
func (f *Findings) Fault(areProbesAccepted func(netip.AddrPort) bool) fault.Fault {
	failing := fault.Fault{Source: fault.SourceHandshakes}
	var names []string
	for _, service := range slices.SortedFunc(maps.Keys(f.FactsByService), netip.AddrPort.Compare) {
		if !f.FactsByService[service].DoKnownClientsFail {
			continue
		}
		name := service.String()
		if service.Port() == 0 {
			name = service.Addr().String()
		}
		names = append(names, name)
		failing.FailsClients = failing.FailsClients || !areProbesAccepted(service)
	}
	if len(names) > 0 {
		failing.Impact = "some clients seem to get nothing"
		failing.Message = "clients' connections to " + fault.List(names, len(names)) + " arrive, and are not completed"
		failing.Remedy = "look at the servers, the firewall, and the routes back to the clients"
		failing.About = fault.NewNames(fault.SelectListed(names, len(names))...)
	}
	return failing
}
