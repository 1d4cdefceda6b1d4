package handshake

import (
	"math/bits"
	"slices"
	"time"
)

const (
	// windowRounds is for how many rounds a failed handshake counts.
	windowRounds = 15
	// minFailures is more than a single lost packet causes.
	minFailures = 3
	// minFailureAge is how many rounds ago the first failure must be. A failover or a server's restart is
	// over sooner.
	minFailureAge = 2
	// minFailureAgeBesideProbes is shorter, because a failover waits for it. It still spares a server that
	// admits a client every four seconds.
	minFailureAgeBesideProbes = 1
	// minFailuresOfStrangers applies to addresses that were never served, because some always knock at
	// a port that a firewall guards.
	minFailuresOfStrangers = 20
	// One banned client is no outage. So severalClients must fail, or a quarter of all.
	severalClients = 3

	// A client stays known for clientMemory after it was served, and counts in a Summary for recentClientTime.
	clientMemory, recentClientTime = time.Hour, 5 * time.Minute
	maxClientsOfService            = 500
)

// Facts are what the clients of one service have shown.
type Facts struct {
	// ServedAt is a time after which a client was served. It is zero once known clients fail.
	ServedAt time.Time
	// DoKnownClientsFail means that clients fail which were served before, and that nobody is served.
	DoKnownClientsFail bool
	// DoClientsFail holds a round earlier, and also if those who come in vain are new. That is enough to
	// confirm failed probes, and too little for an alarm.
	DoClientsFail bool
}

// failures counts the handshakes that failed in one round.
type failures struct {
	all, ofKnownClients int
	// knownClients has a bit for each of those clients, by a hash.
	knownClients uint64
}

// A serviceRecord has the clients of one service, and its failures since the last of them was served.
type serviceRecord struct {
	Facts
	// servedAtByClient has Unix seconds, by the hash of the client's address.
	servedAtByClient map[uint64]int64
	// failures has the latest round first.
	failures [windowRounds]failures
	// unservedRounds counts the rounds since a client was served.
	unservedRounds int
}

func newServiceRecord() *serviceRecord {
	return &serviceRecord{servedAtByClient: map[uint64]int64{}, unservedRounds: maxAge + 1}
}

func (r *serviceRecord) beginRound() {
	copy(r.failures[1:], r.failures[:])
	r.failures[0] = failures{}
	r.unservedRounds++
}

func (r *serviceRecord) addServedClient(roundBeganAt time.Time, client uint64) {
	r.ServedAt = roundBeganAt
	r.servedAtByClient[client] = roundBeganAt.Unix()
	r.unservedRounds = 0
}

func (r *serviceRecord) addFailure(client uint64) {
	f := &r.failures[0]
	f.all++
	if _, isKnown := r.servedAtByClient[client]; isKnown {
		f.ofKnownClients++
		f.knownClients |= 1 << (client % 64)
	}
}

// endRound updates the Facts.
func (r *serviceRecord) endRound() {
	// The handshakes that fail now began maxAge rounds ago, and a client was served since.
	if r.unservedRounds <= maxAge {
		clear(r.failures[:])
	}
	var sum failures
	firstFailureAge := 0
	for age, f := range r.failures {
		sum.all += f.all
		sum.ofKnownClients += f.ofKnownClients
		sum.knownClients |= f.knownClients
		if f.all > 0 {
			firstFailureAge = age
		}
	}
	failing, known := bits.OnesCount64(sum.knownClients), len(r.servedAtByClient)
	areSeveral := failing >= severalClients || 4*failing >= known
	haveKnownClientsFailed := areSeveral && sum.ofKnownClients >= minFailures
	r.DoKnownClientsFail = firstFailureAge >= minFailureAge && haveKnownClientsFailed
	needed := minFailuresOfStrangers
	if known == 0 && r.ServedAt.IsZero() {
		needed = minFailures
	}
	r.DoClientsFail = firstFailureAge >= minFailureAgeBesideProbes && (haveKnownClientsFailed || sum.all >= needed)
	if r.DoKnownClientsFail {
		r.ServedAt = time.Time{}
	}
}

// standBy forgets all but the clients, which may return with the share.
func (r *serviceRecord) standBy() {
	r.ServedAt = time.Time{}
	clear(r.failures[:])
}

// forgetOldClients forgets the clients that are too old or too many, and counts the recent ones.
func (r *serviceRecord) forgetOldClients(now time.Time) (recent int) {
	for client, at := range r.servedAtByClient {
		age := time.Duration(now.Unix()-at) * time.Second
		if age > clientMemory || len(r.servedAtByClient) > maxClientsOfService {
			delete(r.servedAtByClient, client)
		} else if age <= recentClientTime {
			recent++
		}
	}
	return recent
}

// isSuspect reports whether known clients have begun to fail.
func (r *serviceRecord) isSuspect() bool {
	return slices.ContainsFunc(r.failures[:], func(f failures) bool { return f.ofKnownClients > 0 })
}

func (r *serviceRecord) isEmpty() bool {
	return len(r.servedAtByClient) == 0 && r.ServedAt.IsZero() && r.failures == [windowRounds]failures{}
}
