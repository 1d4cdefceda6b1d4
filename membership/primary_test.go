package membership

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"
)

var databaseSeeds = flag.Uint64("database.seeds", 24, "the number of worlds in the random tests of a share that follows a primary")

func TestShareFollowsThePrimary(t *testing.T) {
	const failover = "power-off d0 promote d1 d1, "
	for name, steps := range map[string]string{
		"a switchover and back":       "demote d0 promote d1 d1, demote d1 promote d0 d0",
		"a switchover by a stop":      "stop d0 -, promote d1 d1, rebuild d0 d1, stop d1 promote d0 d0",
		"no primary":                  "demote d0 -, promote d0 d0",
		"no move to a standby":        "move-here d1 d0, outage d0 d0, drain d0 d0, kill d0 -, start d0 d0",
		"a switchover under a freeze": "freeze d0 d0, demote d0 promote d1 d1",
		"a switchover without saru":   "kill d1 d0, demote d0 promote d1 -, start d1 d1",
		"a failover after a blackout": "power-off d0 power-off d1 -, boot d1 -, promote d1 d1, boot d0 d1",
		"a failover with a full disk": "fill-disk d1 d0, " + failover + "boot d0 d1",

		"the old primary returns":         failover + "boot d0 d1, power-off d1 -, restart d0 -, boot d1 d1",
		"the old primary boots first":     failover + "power-off d1 -, boot d0 -, boot d1 d1",
		"a second boots first":            failover + "boot d0 d1, power-off d0 power-off d1 -, boot d0 -, boot d1 d1",
		"a recovery is no promotion":      failover + "boot d0 recover d0 d1, power-off d1 -, wait d0 -, boot d1 d1",
		"a stopped primary boots first":   "stop d0 promote d1 d1, power-off d0 power-off d1 -, boot d0 -, boot d1 d1",
		"a stopped primary starts":        "stop d0 promote d1 d1, stop d1 -, start-as-primary d0 -, start-as-primary d1 d1",
		"the old primary is all that is":  failover + "power-off d1 -, boot d0 -, move-here d0 d0, boot d1 -, move-there d0 d1",
		"the primary reboots":             "power-off d0 -, boot d0 d0",
		"the primary reboots alone":       "power-off d1 d0, power-off d0 -, boot d0 d0",
		"the new primary reboots alone":   failover + "power-off d1 -, boot d1 d1",
		"both reboot":                     "power-off d0 power-off d1 -, boot d0 -, boot d1 d0",
		"both are unplugged":              "unplug d0 unplug d1 -, plug d0 plug d1 d0",
		"the primary is unplugged alone":  "power-off d1 d0, unplug d0 -, plug d0 d0",
		"saru restarts alone":             "kill d0 kill d1 -, start d0 d0",
		"a promotion during a split":      "cut d0 d0, promote d1 d0+d1, client d0 d0+d1, heal d0 d1, kill d1 -",
		"a split without a promotion":     "cut d0 d0, heal d0 d0",
		"the old primary boots in splits": "cut d0 d0, promote d1 d0+d1, power-off d0 d1, boot d0 d0+d1, client d0 heal d0 d1",
		"the old primary is plugged in":   "unplug d0 -, promote d1 d1, power-off d1 -, plug d0 -, boot d1 d1",
		"a boot into a split":             failover + "cut d0 boot d0 d1, heal d0 d1",
		"a switch reboots":                "unplug d0 -, promote d1 d1, plug d0 cut d0 d1, heal d0 d1",
		"a move does not count again":     "move-here d0 d0, cut d0 d0, promote d1 d0+d1, restart d1 d0+d1, heal d0 d1",

		"a second is no replacement":      "promote d1 d0, drain d0 d0, stop d0 -, start-as-primary d0 d0",
		"a second that is demoted":        "promote d1 d0, demote d1 d0, demote d0 promote d1 d1",
		"a second that restarts":          "promote d1 d0, stop d1 d0, stop d0 -, start-as-primary d1 -",
		"a second stays so in a split":    "promote d1 d0, cut d1 d0, heal d1 d0",
		"a move to a second":              "promote d1 d0, move-there d0 d1, kill d1 -",
		"a move while nobody serves":      "promote d1 d0, stop d0 -, move-there d0 d1",
		"a move vouches for no successor": "promote d1 d0, move-here d1 d1, power-off d1 -, new-machine d1 -",
		"a move counts once":              "promote d1 d0, move-here d1 d1, demote d0 d1, demote d1 promote d0 d0, promote d1 d0",

		"the demotion follows the promotion": "promote d1 d0, demote d0 d1, promote d0 d1, demote d1 d0",
		"the demotion needs a restart":       "promote d1 d0, stop d0 -, rebuild d0 d1",
		"the demotion is much later":         "promote d1 d0, wait d0 d0, demote d0 -, promote d0 d0",
		"a busy primary is not demoted":      "promote d1 d0, refuse-briefly d0 d0",
		"a replica restarts writable":        "start-as-primary d1 d0, demote d0 -, stop d0 -, power-off d0 -, promote d0 boot d0 d0",
		"it does so without a primary":       "stop d0 -, start-as-primary d1 -, start-as-primary d0 d0",
		"it does so in a split":              "cut d1 d0, start-as-primary d1 d0, heal d1 d0",

		"a new machine for the replica": "power-off d1 d0, new-machine d1 d0, stop d0 -, start-as-primary d0 rebuild d1 d0, " + failover + "boot d0 d1",
		"a new machine for the primary": "power-off d0 -, new-machine d0 -, promote d1 d1",
		"a new machine in a split":      "power-off d1 d0, cut d1 new-machine d1 d0+d1, heal d1 d0",
		"the primary loses its record":  "kill d0 lose-record d0 start d0 -, move-here d0 d0",
		"two start without records":     "kill d0 kill d1 lose-record d0 lose-record d1 promote d1 -, start d0 start d1 -, demote d0 d1",
		"a move decides between those":  "kill d0 kill d1 lose-record d0 lose-record d1 promote d1 -, start d0 start d1 -, move-here d0 d0",
		"no disk on either":             "fill-disk d0 fill-disk d1 lose-record d0 lose-record d1 restart d0 restart d1 d0, restart d0 d0, " + failover + "boot d0 d1, restart d1 d1",

		"the owner's tracker is removed and restored": "untrack d0 d0, track d0 d0",
		"the tracker is added while a replica serves": "untrack d0 untrack d1 d1, track d0 d1, track d1 d0",

		"no listener is seen": "unname d0 unname d1 d0, stop d0 start-as-primary d1 d1, stop d1 start-as-primary d0 d0, promote d1 start-as-primary d1 d0, stop d0 -",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, databases := newDatabaseWorld(7, 2, faults{cuts: true})
			w.runDatabaseSteps(t, databases, steps)
		})
	}
}

func TestEqualTermsCloseBothPrimaries(t *testing.T) {
	w, databases := newDatabaseWorld(7, 3, faults{cuts: true})
	w.runDatabaseSteps(t, databases, "power-off d0 cut d1 -, promote d1 promote d2 d1+d2, heal d1 -, power-off d2 -, boot d2 -, move-here d2 d2")
}

// The old primary has the clients, the seniority and the lower name, and must still be the one that closes.
func TestHealedSplitNeverClosesTheNewerPrimary(t *testing.T) {
	for seed := range uint64(4) {
		w, databases := newDatabaseWorld(seed, 2, faults{cuts: true})
		w.runDatabaseSteps(t, databases, "cut d0 d0, promote d1 d0+d1, client d0 d0+d1")
		databases[0].cutOff(false)
		healedAt := w.now
		for w.now < healedAt+simPrimarySettleTime {
			w.run(w.now + time.Millisecond)
			got := w.servingNames()
			if isOverlapExcused := got == "d0+d1" && w.now < healedAt+w.lease; got != "d1" && !isOverlapExcused {
				t.Fatalf("seed %d: %s serve %v after the repair\n%s", seed, got, w.now-healedAt, w.dump())
			}
		}
	}
}

// A replica without a majority has served nobody, so its promotion must not count against the primary.
func TestPromotionWithoutAMajorityBeginsNoTerm(t *testing.T) {
	w, databases := newDatabaseWorld(7, 2, faults{cuts: true, majority: true, witnesses: 1})
	w.runDatabaseSteps(t, databases, "cut d1 d0, promote d1 d0, heal d1 d0")
}

// The dead primary is still heard at the promotion, so the new term begins with a partner that never answers.
func TestFormerPrimaryThatIsPromotedAgainDoesNotWait(t *testing.T) {
	w, databases := newDatabaseWorld(7, 2, faults{cuts: true})
	w.runDatabaseSteps(t, databases, "demote d0 promote d1 d1, stop d1 -")
	databases[1].cutPower()
	databases[0].isPrimary = true
	databases[0].checkOnce()
	w.run(w.now + simPrimarySettleTime)
	if got := w.servingNames(); got != "d0" {
		t.Fatalf("%s serve\n%s", got, w.dump())
	}
}

func TestWitnessDoesNotVouchForAnOldPrimary(t *testing.T) {
	w, databases := newDatabaseWorld(7, 2, faults{cuts: true, majority: true, witnesses: 1})
	w.runDatabaseSteps(t, databases, "cut d0 -, promote d1 d1, power-off d1 -, heal d0 -, boot d1 d1")
}

// The power fails as soon as the promoted primary has served a client.
func TestTermIsStoredBeforeThePrimaryServes(t *testing.T) {
	for seed := range uint64(8) {
		w, databases := newDatabaseWorld(seed, 2, faults{})
		old, promoted := databases[0], databases[1]
		w.runDatabaseSteps(t, databases, "power-off d0 -")
		promoted.isPrimary = true
		for end := w.now + simPrimarySettleTime; w.servingNames() != promoted.name && w.now < end; {
			w.run(w.now + time.Millisecond)
		}
		promoted.cutPower()
		old.boot()
		promoted.boot()
		w.run(w.now + simPrimarySettleTime)
		if got := w.servingNames(); got != promoted.name {
			t.Fatalf("seed %d: %s serve\n%s", seed, got, w.dump())
		}
	}
}

// The old primary's last check passes just before the switchover, and the news of it arrives afterwards.
func TestLateHeartbeatsMakeNoSecondPrimary(t *testing.T) {
	w, databases := newDatabaseWorld(7, 2, faults{queues: true})
	old, promoted := databases[0], databases[1]
	w.settle(t, simPrimarySettleTime)
	old.outbound.delay = w.lease / 4
	w.run(w.now + time.Second)
	old.checkOnce()
	old.isPrimary = false
	w.run(w.now + 5*time.Millisecond)
	promoted.isPrimary = true
	promoted.checkOnce()
	w.run(w.now + simPrimarySettleTime)
	if got := w.servingNames(); got != promoted.name {
		t.Errorf("%s serve\n%s", got, w.dump())
	}
}

// The clock of a paused machine stands still, so its last client seems more recent than the promoted primary's.
func TestPausedPrimaryDoesNotTakeTheShareBackFromThePromotedOne(t *testing.T) {
	const pause = 20 * time.Second
	noteClient := func(c *Core, now time.Duration) { c.NoteClientPackets(now) }
	for seed := range uint64(4) {
		w, databases := newDatabaseWorld(seed, 2, faults{cuts: true, router: true, freezeMachines: true})
		old, promoted := databases[0], databases[1]
		w.settle(t, 2*pause)
		if seed%2 == 1 {
			old.moveShareTo(old.simNode)
		}
		old.call(noteClient)
		w.run(w.now + time.Second)
		resumesAt := w.now + pause
		old.freezeMachine(pause)
		old.cutOff(true)
		promoted.isPrimary = true
		w.run(w.now + simPrimarySettleTime)
		promoted.call(noteClient)
		w.run(resumesAt)
		old.cutOff(false)
		w.run(w.now + simPrimarySettleTime)
		if got := w.servingNames(); got != promoted.name || len(w.failures) > 0 {
			t.Fatalf("seed %d: %s serve; %v\n%s", seed, got, w.failures, w.dump())
		}
	}
}

// A databaseHistory lets random things happen to databases, and knows which of them has the newest data.
type databaseHistory struct {
	*world
	t         *testing.T
	databases []*simDatabase
	newest    *simDatabase
	// mayBeUnaware has the directors that may serve outdated data, because nothing could have told them.
	mayBeUnaware map[*simDatabase]bool
	events       []string
}

// Only the newest primary serves, through promotions, reboots, splits and lost disks. It does serve
// whenever all machines run and hear each other.
func TestRandomHistoriesLeaveTheShareWithTheNewestPrimary(t *testing.T) {
	for seed := range *databaseSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			f := faults{cuts: true, queues: true, majority: seed%3 == 0}
			if f.majority {
				f.witnesses = 1
			}
			w, databases := newDatabaseWorld(seed, 2+int(seed%2), f)
			w.settle(t, simPrimarySettleTime)
			h := &databaseHistory{world: w, t: t, databases: databases, newest: databases[0], mayBeUnaware: map[*simDatabase]bool{}}
			for range 5 {
				h.changePrimary()
				for range w.IntN(5) {
					h.causeFault()
				}
				h.repairAll()
			}
		})
	}
}

func (h *databaseHistory) do(action string, db *simDatabase) {
	h.events = append(h.events, fmt.Sprint(h.now, " ", action, " ", db.name))
	databaseActions[action](db)
}

func (h *databaseHistory) chooseOther() *simDatabase {
	return h.databases[(h.newest.index+1+h.IntN(len(h.databases)-1))%len(h.databases)]
}

// changePrimary promotes a replica of a sound cluster in one of the usual ways, or leaves the roles.
func (h *databaseHistory) changePrimary() {
	old, next := h.newest, h.chooseOther()
	switch h.IntN(6) {
	case 0:
		return
	case 1:
		// The new primary's tracker often passes first, and the old primary's heartbeats may be late.
		old.outbound.delay = h.randomDuration(0, h.lease/3)
		h.run(h.now + h.randomDuration(h.lease, h.lease+simCheckInterval))
		h.do("demote", old)
		h.run(h.now + h.randomDuration(0, 20*time.Millisecond))
	case 2:
		h.do("promote", next)
		h.run(h.now + 10*time.Second)
		h.do("demote", old)
	case 3:
		h.do("stop", old)
	case 4:
		h.do("power-off", old)
	case 5:
		h.do("cut", old)
		h.mayBeUnaware[old] = true
		h.run(h.now + h.randomDuration(time.Second, 3*time.Second))
	}
	h.do("promote", next)
	h.run(h.now + 3*simCheckInterval)
	old.outbound.delay = 0
	h.run(h.now + simPrimarySettleTime)
	if h.bucketCounts()[next.index] == 0 {
		h.fatalf("%s serve, and not the promoted %s", h.servingNames(), next.name)
	}
	h.newest = next
}

// causeFault does something to any machine. No fault destroys the newest data, or promotes a running replica.
func (h *databaseHistory) causeFault() {
	db := h.databases[h.IntN(len(h.databases))]
	switch event := h.IntN(6); {
	case !db.up && db != h.newest && event < 2:
		h.do("new-machine", db)
		h.mayBeUnaware[db] = true
	case !db.up:
		h.do("boot", db)
	case event < 3:
		h.do("power-off", db)
	case event == 3:
		h.do("restart", db)
	case event == 4:
		h.do("start-as-primary", db)
	default:
		h.pauseLAN(h.randomDuration(0, 10*h.lease))
	}
	h.watch(h.randomDuration(time.Second, simPrimarySettleTime))
}

// repairAll starts all machines, heals the split, and makes replicas of all but the newest primary.
func (h *databaseHistory) repairAll() {
	for _, db := range h.databases {
		if !db.up {
			h.do("boot", db)
			h.watch(h.randomDuration(0, 3*time.Second))
		}
	}
	for _, db := range h.databases {
		db.cutOff(false)
	}
	h.watch(simPrimarySettleTime)
	clear(h.mayBeUnaware)
	h.watch(time.Second)
	if got := h.servingNames(); got != h.newest.name {
		h.fatalf("%s serve in place of %s", got, h.newest.name)
	}
	for _, db := range h.databases {
		if db != h.newest {
			h.do("rebuild", db)
		}
	}
	h.watch(2 * time.Second)
}

// watch lets time pass, in which no outdated database may serve.
func (h *databaseHistory) watch(d time.Duration) {
	for end := h.now + d; h.now < end; {
		h.run(h.now + 20*time.Millisecond)
		counts := h.bucketCounts()
		servesOutdatedData := func(db *simDatabase) bool { return counts[db.index] > 0 && db != h.newest && !h.mayBeUnaware[db] }
		if slices.ContainsFunc(h.databases, servesOutdatedData) || len(h.failures) > 0 {
			h.fatalf("%s serve, and %s is the newest; %v", h.servingNames(), h.newest.name, h.failures)
		}
	}
}

func (h *databaseHistory) fatalf(format string, args ...any) {
	h.t.Fatalf("%s\n%q\n%s", fmt.Sprintf(format, args...), h.events, h.dump())
}
