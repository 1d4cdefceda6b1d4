package proberules

import (
	"hash/fnv"
	"math/bits"
	"net/netip"
)

// MaxServices is the most services that are probed on one path.
const MaxServices = 64

// A Service is a virtual service that is probed.
type Service struct {
	Addr netip.AddrPort
	// PinsProbesToOneServer means that the service has several real servers, and that its
	// scheduler gives all probes of one sender to the same one, as source hashing does.
	PinsProbesToOneServer bool
	// ServersID changes when a real server begins or ceases to get new connections.
	ServersID uint32
}

// A ServiceSet has one bit for each index of a list of services.
type ServiceSet uint64

// Has reports whether the service with that index is in the set.
func (s ServiceSet) Has(index int) bool { return s>>index&1 != 0 }

// firstFrom returns the first member at or after index, wrapping around. s must not be empty.
func (s ServiceSet) firstFrom(index int) int {
	return (index + bits.TrailingZeros64(bits.RotateLeft64(uint64(s), -index))) % MaxServices
}

func firstServices(count int) ServiceSet { return 1<<count - 1 }

// ServiceResults states which services work, as far as probes show. A service that is in both
// sets fails for a part of its clients.
type ServiceResults struct {
	// ListID identifies the list of services that the sets refer to. It is 0 in the reports of
	// release 0.2.0, which has no results for services.
	ListID uint16
	// Answered has the services that accept connections. Failing has those at which many
	// connections fail, through a director that passes other connections on.
	Answered, Failing ServiceSet
	// HasScatteredFailures means that connections have lately failed between accepted ones, more
	// often than lost packets explain. So some real servers are probably dead.
	HasScatteredFailures bool
}

// listIDOf returns the ServiceResults.ListID of a list of services.
func listIDOf(services []Service) uint16 {
	h := fnv.New32a()
	for _, s := range services {
		h.Write(s.Addr.AppendTo(nil))
	}
	return uint16(h.Sum32()%0xffff) + 1
}

// A service's score is a sequential test (CUSUM) of whether it fails more often than packets are
// lost. A failure adds failureWeight, and an accepted connection subtracts 1. So the score sinks
// while fewer than one in thirteen fail. If one in fifty does, it reaches failingScore less than
// once in a hundred million probes. If every second does, that takes about twenty probes.
const (
	failureWeight = 12
	failingScore  = 8 * failureWeight
	// A service that failed in part has recovered after acceptedRunToRecover accepted connections
	// in a row. One that failed throughout needs only acceptedRunAfterOutage.
	acceptedRunToRecover   = 40
	acceptedRunAfterOutage = 8
	// After acceptedRunForHope of them, the others are sent quickly.
	acceptedRunForHope = 3
)

// A serviceRecord holds the recent results of one service through one director.
type serviceRecord struct {
	// history has a bit for each of the last outcomes, the latest lowest. A 1 is a failure.
	history uint64
	score   int
	// isFailing means that the score has reached failingScore, and that the service has not
	// recovered since.
	isFailing bool
	// wasLastAccepted means that the last SYN was accepted.
	wasLastAccepted bool
	// mayBeOwnLoss means that the last failure was a timeout while the prober doubted its own link.
	// Once the failure is reported, it is set again only when timeoutsUntilExcused runs out.
	mayBeOwnLoss bool
	// timeoutsUntilExcused counts down from timeoutsToForgetRefusal after a refusal.
	timeoutsUntilExcused int
	// lastBatch is the number of the last batch that had a SYN for the service.
	lastBatch int
}

func (s *serviceRecord) addFailure() {
	s.history = s.history<<1 | 1
	s.score = min(s.score+failureWeight, failingScore)
	s.isFailing = s.isFailing || s.score == failingScore
}

func (s *serviceRecord) addAcceptance() {
	s.history <<= 1
	s.score = max(0, s.score-1)
	const outageThenRecovery = (1<<acceptedRunAfterOutage - 1) << acceptedRunAfterOutage
	if s.isFailing && s.history%(1<<(2*acceptedRunAfterOutage)) == outageThenRecovery {
		s.recover()
	}
}

func (s *serviceRecord) recover() {
	s.history = 0
	s.score = 0
	s.isFailing = false
}

// acceptedRun returns how many of the last connections were accepted in a row.
func (s *serviceRecord) acceptedRun() int { return bits.TrailingZeros64(s.history) }

// forgetPartialFailure discards the failures of a service whose real servers have changed, since a
// health check has probably taken the dead one out. A service that accepts nothing keeps its result.
func (sc *Scheduler) forgetPartialFailure(service int) {
	for _, r := range sc.recordByDirector {
		if s := &r.services[service]; s.isAnswered() || !s.isFailing {
			s.recover()
			r.scatter = 0
		}
	}
}

// updateRecoveryRun counts the outcome of a SYN to the service s.
func (sc *Scheduler) updateRecoveryRun(s *serviceRecord, o Outcome) {
	switch {
	case o == OutcomeInconclusive:
	case o != OutcomeAccepted:
		sc.recoveryRun = 0
	case s.isFailing:
		sc.recoveryRun++
	}
}

// clearRecoveredService ends the failure of a service if enough connections were accepted in a
// row. The runs through all directors add up, so that a larger cluster does not take longer. So do
// those of all failing services while nothing fails, since these probably had one cause.
func (sc *Scheduler) clearRecoveredService(service int) {
	total := 0
	for _, r := range sc.recordByDirector {
		if s := &r.services[service]; s.isFailing {
			total += s.acceptedRun()
		}
	}
	total = max(total, sc.recoveryRun)
	for _, r := range sc.recordByDirector {
		if s := &r.services[service]; s.isFailing && total >= acceptedRunToRecover && s.acceptedRun() >= acceptedRunForHope {
			s.recover()
			r.scatter = 0
		}
	}
}

// isAnswered reports whether the service accepts connections, or a part of them.
func (s *serviceRecord) isAnswered() bool {
	if s.isFailing {
		// Two runs of failures may be one lost packet and an outage.
		return bits.OnesCount64(s.history&^(s.history<<1)) >= 3
	}
	return s.wasLastAccepted
}

// isUndecided reports whether more probes are needed to tell that the service has begun to
// fail, or that it has recovered.
func (s *serviceRecord) isUndecided() bool {
	if s.isFailing {
		// An accepted connection is no news while a part of them is accepted anyway.
		mayOutageEnd := s.history&1 == 0 && !s.isAnswered()
		return mayOutageEnd || s.acceptedRun() >= acceptedRunForHope
	}
	return s.score > 0
}
