package membership

import (
	"cmp"
	"slices"
	"testing"
	"time"
)

var profiles = map[string]faults{
	"lossy":    {drop: 0.1, dup: 0.05, slow: 0.02, skew: time.Millisecond, stalls: true, kills: true, slowNft: true, flush: true, drain: true},
	"calm":     {kills: true, drain: true, moves: true, skew: time.Millisecond},
	"cuts":     {drop: 0.05, dup: 0.05, slow: 0.02, stalls: true, kills: true, cuts: true, drain: true, moves: true},
	"halves":   {cuts: true, halves: true},
	"poison":   {cuts: true, poison: true, kills: true},
	"nft":      {slowNft: true, flush: true, stalls: true, skew: time.Millisecond},
	"master":   {stalls: true, kills: true, drop: 0.2, slow: 0.1, adversary: true, drain: true, skew: time.Millisecond},
	"mcuts":    {stalls: true, kills: true, cuts: true, slow: 0.1, adversary: true},
	"onecut":   {oneCut: true, drop: 0.02, slow: 0.02, adversary: true},
	"hung":     {stalls: true, kills: true, drop: 0.02, skew: time.Millisecond},
	"late":     {adversary: true, slow: 0.6, skew: time.Millisecond},
	"sleepy":   {stalls: true, often: true, kills: true, skew: time.Millisecond},
	"fast":     {fast: true, stalls: true, kills: true, drain: true, slowNft: true, drop: 0.02, skew: time.Millisecond},
	"frozen":   {freeze: true, kills: true, drop: 0.02, slow: 0.02},
	"recorded": {recorded: true, kills: true, drop: 0.02, slow: 0.02, skew: time.Millisecond, stalls: true, drain: true},
	"mixed":    {mixed: true, kills: true, drop: 0.02, slow: 0.02, skew: time.Millisecond, stalls: true, drain: true, moves: true},
	"clone":    {clone: true, kills: true, drop: 0.02, skew: time.Millisecond},
	"planned":  {drain: true, moves: true, steady: true, skew: 9 * time.Millisecond},
	"chosen":   {steady: true, drain: true, moves: true, majority: true, witnesses: 1, skew: 9 * time.Millisecond},
	"majority": {majority: true, witnesses: 2, drop: 0.05, dup: 0.05, slow: 0.02, skew: time.Millisecond, stalls: true, kills: true, cuts: true, drain: true, slowNft: true, flush: true},
	"mmaster":  {majority: true, witnesses: 1, slow: 0.1, stalls: true, kills: true, cuts: true, adversary: true, skew: time.Millisecond},
	"amnesia":  {majority: true, amnesia: true, witnesses: 1, kills: true, adversary: true, skew: time.Millisecond},
	"sixteen":  {nodes: 16, buckets: 64, drop: 0.02, slow: 0.02, skew: time.Millisecond, stalls: true, kills: true, drain: true, moves: true},
	"lasting":  {lasting: true, cuts: true},
	"pings":    {lasting: true, cuts: true, pings: true, strangers: true, skew: time.Millisecond},
	"mlasting": {lasting: true, majority: true, witnesses: 2, moves: true, skew: time.Millisecond},
	"drains":   {lasting: true, cuts: true, drain: true},
	"mdrains":  {lasting: true, majority: true, witnesses: 1, drain: true},
	"gray":     {gray: true, steady: true, buckets: 64, skew: time.Millisecond},
	"few":      {lasting: true, majority: true, witnesses: 1, voters: 3, pings: true, strangers: true},
	"many":     {lasting: true, majority: true, witnesses: 4, nodes: 5, moves: true, pings: true, skew: time.Millisecond},
	"apart":    {lasting: true, apart: true, nodes: 3, majority: true, witnesses: 2, skew: 9 * time.Millisecond},
	"lleases":  {lasting: true, cuts: true, leases: true},
	"forget":   {majority: true, amnesia: true, witnesses: 1, leases: true},
	"leases":   {lasting: true, majority: true, witnesses: 1, leases: true},
	"mfrozen":  {majority: true, witnesses: 1, freeze: true, kills: true, cuts: true, drop: 0.02, slow: 0.02},
	"mclone":   {majority: true, witnesses: 1, clone: true, kills: true, cuts: true, drop: 0.02, skew: time.Millisecond},
	"mrecord":  {majority: true, witnesses: 1, recorded: true, kills: true, cuts: true, drop: 0.02, slow: 0.02, skew: time.Millisecond, stalls: true, drain: true},
	"mmixed":   {majority: true, witnesses: 1, mixed: true, kills: true, cuts: true, drop: 0.02, slow: 0.02, skew: time.Millisecond, stalls: true, drain: true, moves: true},
	"voters":   {majority: true, witnesses: 1, newVoters: true, kills: true, cuts: true, drop: 0.02, skew: time.Millisecond, drain: true},

	"auto":     {adaptive: true, drop: 0.02, skew: time.Millisecond, stalls: true, kills: true, slowNft: true, drain: true},
	"aplanned": {adaptive: true, single: true, steady: true, drain: true, moves: true, skew: 9 * time.Millisecond},
	"alasting": {adaptive: true, lasting: true, cuts: true, pings: true},
	"acuts":    {adaptive: true, drop: 0.02, cuts: true, kills: true, stalls: true},
	"asleepy":  {adaptive: true, single: true, pings: true, trustPing: true, stalls: true, often: true, kills: true, skew: time.Millisecond},
	"aforget":  {adaptive: true, majority: true, amnesia: true, witnesses: 1, leases: true},
	"adivide":  {adaptive: true, services: true, stalls: true, kills: true, drop: 0.02, skew: time.Millisecond},
	"mauto":    {adaptive: true, majority: true, witnesses: 1, drop: 0.02, skew: time.Millisecond, stalls: true, kills: true, cuts: true, adversary: true},

	"together": {together: true, drop: 0.05, slow: 0.02, skew: time.Millisecond, stalls: true, kills: true, drain: true, moves: true},
	"tlasting": {together: true, adaptive: true, lasting: true, cuts: true, pings: true},

	"services": {services: true, steady: true, skew: 9 * time.Millisecond},
	"dplanned": {services: true, steady: true, drain: true, moves: true, majority: true, witnesses: 1, skew: 9 * time.Millisecond},
	"dcrashes": {services: true, brittle: true, kills: true, stalls: true, slowNft: true, flush: true, drain: true, drop: 0.05, dup: 0.05, slow: 0.02, skew: time.Millisecond},
	"dcuts":    {services: true, brittle: true, kills: true, cuts: true, slowNft: true, majority: true, witnesses: 1, drop: 0.02, slow: 0.05, skew: time.Millisecond},
	"dmaster":  {services: true, brittle: true, kills: true, cuts: true, adversary: true, majority: true, witnesses: 2, slow: 0.1, skew: time.Millisecond},
	"dlan":     {services: true, brittle: true, kills: true, cuts: true, drop: 0.02, slow: 0.02},
	"dauto":    {services: true, brittle: true, adaptive: true, stalls: true, nodes: 3, skew: 5 * time.Millisecond},
	"dhalves":  {services: true, cuts: true, halves: true},
	"dsingle":  {services: true, brittle: true, kills: true, single: true, adaptive: true, drain: true, skew: time.Millisecond},

	"single":   {single: true, drop: 0.05, dup: 0.05, slow: 0.02, skew: time.Millisecond, stalls: true, kills: true, slowNft: true, flush: true, drain: true, moves: true},
	"splanned": {single: true, steady: true, drain: true, moves: true, skew: 9 * time.Millisecond},
	"slasting": {single: true, lasting: true, cuts: true, drain: true, moves: true},
	"msingle":  {single: true, lasting: true, majority: true, witnesses: 1, drain: true, moves: true, skew: time.Millisecond},
}

const (
	troubleEnds = 12 * time.Second
	// calmed is when the last stall, delay and restart have ended.
	calmed = troubleEnds + 3*time.Second
	// healed is how long after that all must be served again.
	healed = 5 * time.Second
	// gapBound is for how long a planned move may leave a bucket without an
	// acceptor of new flows: heartbeat, ack, two transactions, settle.
	gapBound = 40 * time.Millisecond
	// overlapBound is for how long after a split healed both may accept: an
	// interval, until the first heartbeat, and a transaction.
	overlapBound = simInterval + 15*time.Millisecond
)

func simulate(seed uint64, f faults, mut mutant) *world {
	nodes := 2 + int(seed%4)
	if f.oneCut || f.adaptive && !f.majority && !f.trustPing || f.clone || f.recorded {
		nodes = 3 + int(seed%3)
	}
	if f.amnesia {
		nodes = 2 // and a witness: any two are a majority
	}
	nodes = cmp.Or(*simNodes, f.nodes, nodes)
	w := newWorld(seed, nodes, f, mut)
	long := max(1, w.lease/simLease) // with longer leases all takes longer
	ends, life := long*troubleEnds, long*(calmed+healed)
	if f.nodes == maxSim { // which cost fifty times as much as others
		ends, life = ends/2, life-ends/2
	}
	w.judged = f.lasting || f.orderly()
	switch {
	case f.gray:
		life = grayLife
		w.gray()
	case f.lasting:
		w.after(15*w.lease, func() { w.hardships(life - 3*w.outage()) })
	default:
		calm := 1500 * time.Millisecond
		if f.leases {
			calm = 5 * w.lease // until all have heard of the longest, as the manual asks
		}
		w.after(calm, func() { w.trouble(ends) })
	}
	w.after(0, w.watch)
	if f.recorded {
		w.after(3*time.Second, func() { w.replayAll(calmed + healed) })
	}
	if f.adversary {
		w.after(1500*time.Millisecond, func() { w.adversary(troubleEnds, Epoch{}) })
	}
	if f.services {
		w.after(2*time.Second, func() { w.changeServices(ends) })
		life += 2 * DefaultLinger // a change may have to end before the last one begins
	}
	w.run(life)
	if len(w.bad) > 0 {
		return w
	}
	if !f.lasting { // there somebody may be unable to the end
		w.alive()
	}
	if f.services {
		w.divided()
	}
	if f.steady && w.worstGap > gapBound {
		w.fail("a move left a bucket without an acceptor for %v", w.worstGap)
	}
	if (f.halves || f.lasting) && w.worst > overlapBound {
		w.fail("two accepted for %v after a split healed", w.worst)
	}
	return w
}

func TestSimulation(t *testing.T) {
	first, n := seeds(t, 3)
	s := search{
		test: "TestSimulation",
		run:  func(profile string, seed uint64) *world { return simulate(seed, profiles[profile], 0) },
	}
	names := chosen(profiles)
	// The most expensive come first, so that no core works alone at the end.
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(profiles[b].nodes, profiles[a].nodes) })
	for seed := first; seed < first+n; seed++ {
		for _, name := range names {
			if seed > 0 && !many() && (profiles[name].nodes == maxSim || profiles[name].services) {
				continue // as much work as all of another profile's
			}
			s.jobs = append(s.jobs, job{name, seed})
		}
	}
	s.all(t)
}

// One seed is one world: without that no failure could be looked at.
func TestSimulationReplays(t *testing.T) {
	for _, p := range []string{"lossy", "mcuts", "majority"} {
		a, b := simulate(5, profiles[p], 0), simulate(5, profiles[p], 0)
		if !slices.Equal(a.trace, b.trace) || a.seq != b.seq {
			t.Errorf("%s: the same seed makes two worlds, of %d and %d events", p, a.seq, b.seq)
		}
	}
}
