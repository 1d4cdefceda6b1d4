package handshake

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"saru/internal/base/printable"
	"saru/internal/saru/fault"
)

const (
	maxServices = 1024
	// maxPresumedServices keeps a port scan from taking the room of real services.
	maxPresumedServices = 256
	// clientCacheSize is how many addresses a clientCache holds.
	clientCacheSize = 1024
)

// A clientCache holds hashes of addresses. A new one replaces whichever is in its place.
type clientCache [clientCacheSize]uint64

func (c *clientCache) add(hash uint64)      { c[hash%clientCacheSize] = hash }
func (c *clientCache) has(hash uint64) bool { return c[hash%clientCacheSize] == hash }

// An Offer is what the configuration says about a port of a virtual address.
type Offer uint8

// The offers.
const (
	MaybeOffered Offer = iota // The port is a service if some director's clients have been answered there, or nowhere yet.
	Offered
	NotOffered
	Unlisted // The operator has named other ports. This one is a service only if it has several clients.
)

// A Round is the input of Ledger.AddRound.
type Round struct {
	// Samples has the handshakes of this director's own clients.
	Samples []Sample
	// IsStandingBy means that the director takes no new clients, so that its past ones no longer matter.
	IsStandingBy bool
	// IsAlone means that no other director is heard, so that no probe can confirm an outage.
	IsAlone bool
	// UsedElsewhere has the other directors' Findings.Used.
	UsedElsewhere []netip.AddrPort
	FindOffer     func(netip.AddrPort) Offer
	// HasNamedServices means that the configuration or IPVS tells which ports matter.
	HasNamedServices bool
	// SideNetworks are on other interfaces than the share's, as those of containers are. Their clients
	// are answered even if the director is cut off, so they do not contradict the probes.
	SideNetworks []netip.Prefix
}

// Findings is what a director's clients have shown. Its lists are sorted.
type Findings struct {
	// Failing lists the services whose clients are not answered.
	Failing []netip.AddrPort
	Summary Summary
	// IsAnySuspect means that the next rounds need Sampler.WatchClosely.
	IsAnySuspect bool
	// Used lists the services that only their answered clients show to exist.
	Used []netip.AddrPort
	// AnswerByService is about handshakes, and ProgressByService about open connections.
	AnswerByService, ProgressByService map[netip.AddrPort]Answer
	// IsBlind means that the kernel has refused the sampler, so that nothing is known of clients.
	IsBlind bool
	// These count handshakes since the start. Those beyond the limit of services are Skipped.
	Completed, Unanswered, Skipped uint64

	// isOutage means that the director is alone, and that most clients of a named service fail.
	isOutage       bool
	areClientsRare bool
	// hasServed is as in Ledger.
	hasServed bool
	// overdueByService sums up the recent rounds but the latest, whose handshakes may be under way.
	overdueByService   map[netip.AddrPort]tally
	admissionByService map[netip.AddrPort]Answer
	publicServices     []netip.AddrPort
}

// A Ledger judges the services of one share by samples. The zero value is ready for use.
type Ledger struct {
	recordByService map[netip.AddrPort]*serviceRecord
	// The caches are apart, so that a flood cannot displace the real clients.
	answeredClients, failedClients clientCache
	// roundBeganAt has the beginnings of the last rounds, by age.
	roundBeganAt                   [maxAge + 1]time.Time
	completed, unanswered, skipped uint64
	// areClientsRare means that less than one client came in a round, up to the latest answer, and that
	// none has failed since.
	areClientsRare bool
	// knowsService means that some port has been known to be a service. Until then any port may be
	// one, because its clients may have failed from the start.
	knowsService bool
	// hasServed means that a client was served since the director last stood by. Until then it cannot
	// tell its clients from strangers.
	hasServed bool
}

// AddRound takes the round that ends now.
func (l *Ledger) AddRound(now time.Time, round Round) *Findings {
	if l.recordByService == nil {
		l.recordByService = map[netip.AddrPort]*serviceRecord{}
	}
	l.knowsService = l.knowsService || round.HasNamedServices
	maps.DeleteFunc(l.recordByService, func(service netip.AddrPort, r *serviceRecord) bool {
		return l.shouldForget(now, r, round.FindOffer(service))
	})
	for _, r := range l.recordByService {
		r.beginRound()
	}
	for _, service := range round.UsedElsewhere {
		l.noteService(now, service)
	}
	for _, s := range round.Samples {
		l.addSample(now, s, &round)
	}
	copy(l.roundBeganAt[1:], l.roundBeganAt[:])
	l.roundBeganAt[0] = now
	l.updateRarity()
	if round.IsStandingBy {
		l.hasServed = false
	}
	return l.judgeServices(now, &round)
}

// shouldForget reports whether a port no longer counts as a service.
func (l *Ledger) shouldForget(now time.Time, r *serviceRecord, offer Offer) bool {
	isIdle := now.Sub(r.knownAt) > windowRounds*RoundInterval
	switch {
	case offer == NotOffered:
		return true
	case offer != Offered && now.Sub(r.knownAt) > serviceMemory:
		return true
	case r.isPresumed:
		return isIdle || l.knowsService
	case len(l.recordByService) > maxServices/2:
		// When room is short, the ports that were used once make way.
		return isIdle && !r.isInUse
	}
	return false
}

// judgeServices ends the round of each service, and collects the results.
func (l *Ledger) judgeServices(now time.Time, round *Round) *Findings {
	f := &Findings{AnswerByService: map[netip.AddrPort]Answer{}, Completed: l.completed, Unanswered: l.unanswered, Skipped: l.skipped}
	f.areClientsRare = l.areClientsRare
	f.hasServed = l.hasServed
	f.Summary.CountByAddr = map[netip.Addr]int{}
	f.ProgressByService = map[netip.AddrPort]Answer{}
	f.overdueByService = map[netip.AddrPort]tally{}
	f.admissionByService = map[netip.AddrPort]Answer{}
	for service, r := range l.recordByService {
		if round.IsStandingBy {
			clear(r.rounds[:])
			r.forgetAnswers()
		}
		if count := r.clients.sweep(now); count > f.Summary.CountByAddr[service.Addr()] {
			f.Summary.CountByAddr[service.Addr()] = count
		}
		r.endRound(l.hasServed)
		f.AnswerByService[service] = r.answer
		f.ProgressByService[service] = r.progress
		f.admissionByService[service] = r.admission
		f.overdueByService[service] = sumUp(r.rounds[1:])
		if r.clients.isPublic() {
			f.publicServices = append(f.publicServices, service)
		}
		f.IsAnySuspect = f.IsAnySuspect || r.isSuspect()
		if r.isFailing {
			f.Failing = append(f.Failing, service)
			f.Summary.FailsClients = f.Summary.FailsClients || r.failsClients(l.hasServed)
			if round.IsAlone && round.FindOffer(service) == Offered && r.failsMostClients() {
				f.isOutage = true
			}
		}
		if r.isInUse && now.Sub(r.completedAt) <= serviceMemory && round.FindOffer(service) == MaybeOffered {
			f.Used = append(f.Used, service)
		}
	}
	slices.SortFunc(f.Failing, netip.AddrPort.Compare)
	slices.SortFunc(f.Used, netip.AddrPort.Compare)
	return f
}

// updateRarity sets areClientsRare. A round without clients changes nothing, because an outage may
// be the reason.
func (l *Ledger) updateRarity() {
	inWindow, inRound, overdue := 0, 0, 0
	for _, r := range l.recordByService {
		inWindow += sumUp(r.rounds[:]).completed
		inRound += r.rounds[0].completed
		overdue += sumUp(r.rounds[1 : maxAge+1]).waitingKnown
	}
	if overdue > 0 {
		l.areClientsRare = false
	} else if inRound > 0 {
		l.areClientsRare = inWindow > inRound && inWindow < windowRounds
	}
}

// noteService records that a service exists. It reports whether there was room.
func (l *Ledger) noteService(now time.Time, service netip.AddrPort) bool {
	if l.recordByService[service] == nil {
		if len(l.recordByService) >= maxServices {
			return false
		}
		l.recordByService[service] = &serviceRecord{}
	}
	l.recordByService[service].knownAt = now
	l.recordByService[service].isPresumed = false
	l.knowsService = true
	return true
}

// presumeService follows a port that clients call, if there is room.
func (l *Ledger) presumeService(now time.Time, service netip.AddrPort) {
	if r := l.recordByService[service]; r != nil {
		r.knownAt = now
	} else if len(l.recordByService) < maxPresumedServices {
		l.recordByService[service] = &serviceRecord{knownAt: now, isPresumed: true}
	}
}

func (l *Ledger) addSample(now time.Time, s Sample, round *Round) {
	offer := round.FindOffer(s.Service)
	if s.State == Aborted || offer == NotOffered {
		return
	}
	exists := s.State == Completed || offer == Offered
	if exists && !l.noteService(now, s.Service) {
		l.skipped++
	}
	if !l.knowsService && s.State == Waiting {
		l.presumeService(now, s.Service)
	}
	r := l.recordByService[s.Service]
	if r == nil {
		return
	}
	addr := s.Client.Addr().As16()
	client := xxhash.Sum64(addr[:])
	if s.State == Waiting {
		if l.countsFailure(r, offer, client) {
			l.addWaiting(r, s, client)
		}
		return
	}
	l.hasServed = true
	l.answeredClients.add(client)
	r.clients.add(now, client)
	isFromSide := slices.ContainsFunc(round.SideNetworks, func(p netip.Prefix) bool { return p.Contains(s.Client.Addr()) })
	if s.State == Advancing {
		r.knownAt = now
		r.rounds[0].advancing++
		r.rounds[0].advancingClients |= 1 << (client % 64)
		if !isFromSide {
			r.progress.add(l.roundBeganAt[0], s.IsRemote)
		}
		return
	}
	l.completed++
	r.rounds[s.Age].completed++
	r.rounds[s.Age].completedClients |= 1 << (client % 64)
	if !r.completedAt.IsZero() && r.completedAt.Before(now) {
		r.isInUse = true
	}
	r.completedAt = now
	if !isFromSide {
		r.answer.add(l.roundBeganAt[s.Age], s.IsRemote)
		r.admission.add(l.roundBeganAt[s.Age], s.IsRemote)
	}
}

// countsFailure leaves out the strangers at a port that nobody has named. A firewall may guard it, as
// that of ssh.
func (l *Ledger) countsFailure(r *serviceRecord, offer Offer, client uint64) bool {
	switch {
	case offer == Offered, r.clients.isPublic():
		return true
	case offer == Unlisted:
		return r.clients.has(client) && len(r.clients.servedAt) >= severalClients
	}
	return !l.hasServed || l.answeredClients.has(client)
}

// addWaiting counts a handshake if its client is credible: it was answered before, or tries again. The
// forged senders of a flood, and the scanners of the whole Internet, come once.
func (l *Ledger) addWaiting(r *serviceRecord, s Sample, client uint64) {
	t := &r.rounds[s.Age]
	isKnown := l.answeredClients.has(client)
	triesAgain := s.WasRepeated || l.failedClients.has(client)
	isCredible := isKnown || triesAgain || r.isSilent
	if s.Age == maxAge {
		l.unanswered++
		l.failedClients.add(client)
	}
	if !isCredible {
		t.doubtful++
		return
	}
	t.waiting++
	t.waitingClients |= 1 << (client % 64)
	if isKnown {
		t.waitingKnown++
		t.waitingKnownClients |= 1 << (client % 64)
	}
	if s.WasRepeated {
		t.waitingRepeated++
	}
}

// Fault returns the fault of the failing services, which has no message if there are none.
func (f *Findings) Fault() fault.Fault {
	if len(f.Failing) == 0 {
		return fault.Fault{Source: fault.SourceHandshakes}
	}
	names := printable.Strings(f.Failing)
	return fault.Fault{
		Source: fault.SourceHandshakes, Impact: "some clients seem to get nothing", FailsClients: f.isOutage,
		Message: "clients' connections to " + fault.List(names, len(names)) + " arrive, and are not completed",
		Remedy:  "look at the firewall, the servers and their routes back to the clients, or for a SYN flood",
		About:   fault.NewNames(fault.SelectListed(names, len(names))...),
	}
}
