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
// sets fails through some directors only.
type ServiceResults struct {
	// ListID identifies the list of services that the sets refer to. It is 0 in the reports of
	// release 0.2.0, which has no results for services.
	ListID uint16
	// Answered has the services that accept connections. Failing has those that accept
	// none, through a director that passes other connections on.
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

// failuresForUnansweredService is how many SYNs in a row must fail at one service, while the director
// accepts others. Even a link that loses half of all probes hardly ever gives such a run.
const failuresForUnansweredService = 16

// A serviceRecord holds the recent results of one service through one director.
type serviceRecord struct {
	// wasLastAccepted means that the last SYN was accepted, and failures counts those that failed since.
	wasLastAccepted bool
	failures        int
	// lastBatch is the number of the last batch that had a SYN for the service.
	lastBatch int
}

func (s *serviceRecord) isAnswered() bool   { return s.wasLastAccepted }
func (s *serviceRecord) isUnanswered() bool { return s.failures >= failuresForUnansweredService }

// isUndecided reports whether more probes are needed to tell whether the service has begun to fail.
func (s *serviceRecord) isUndecided() bool { return s.failures > 0 && !s.isUnanswered() }

// doubtFailures makes the services undecided again that have just been answered through some director.
// They may be back here too.
func (r *peerRecord) doubtFailures(answered ServiceSet) {
	for i := range r.services {
		if s := &r.services[i]; answered.Has(i) {
			s.failures = min(s.failures, failuresForUnansweredService-2*smallBatchSize)
		}
	}
}
