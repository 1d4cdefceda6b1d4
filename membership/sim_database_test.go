package membership

import (
	"strings"
	"testing"
	"time"

	"saru/internal/primary"
)

const (
	simCheckInterval = 500 * time.Millisecond
	simCheckFall     = 2
	// simPrimarySettleTime covers a boot with a recovery, a failover, a demotion and several checks.
	simPrimarySettleTime = 8 * time.Second
	// simLongestWrite is how long a simulated disk takes at most to store a record.
	simLongestWrite = 100 * time.Millisecond
)

// A simDatabase is a director's database, with the tracker and the disk of its daemon.
type simDatabase struct {
	*simNode
	// isPrimary is the role that the database has, or gets when it starts.
	isPrimary bool
	isRunning bool
	// starts counts the starts of the database. It listens at once, and fails its check until recoveredAt.
	starts      uint64
	recoveredAt time.Duration
	// isUnnamed means that the share names no service, so that no listener is seen.
	isUnnamed bool
	// isUntracked means that a reload has removed the tracker.
	isUntracked bool

	// disk is nil without a stored record.
	disk       *primary.Record
	isReadOnly bool

	// The other fields belong to one run of the daemon.
	result             primary.Result
	failures           int
	passedCheckBeganAt time.Duration
	written            *primary.Record
}

// newDatabaseWorld returns directors whose share follows the primary, which is d0. d1 is preferred.
func newDatabaseWorld(seed uint64, directors int, f faults) (*world, []*simDatabase) {
	f.single = true
	f.moves = true
	f.preference = &Preference{[]string{"d1"}, true}
	w := newWorld(seed, directors, f)
	w.after(0, w.monitor)
	var all []*simDatabase
	for _, n := range w.nodes[:directors] {
		db := &simDatabase{simNode: n, isPrimary: n.index == 0, isRunning: true}
		n.onStart = db.startTracker
		all = append(all, db)
	}
	return w, all
}

func (db *simDatabase) startTracker() {
	db.result = primary.Result{}
	db.written = nil
	if db.disk != nil {
		db.core.RestorePrimaryRecord(*db.disk)
	}
	run := db.run
	db.w.after(0, func() {
		db.checkRegularly(run)
		db.storeRecords(run)
	})
}

// storeRecords writes each new record. A write that the daemon's end interrupts is lost.
func (db *simDatabase) storeRecords(run int) {
	if run != db.run {
		return
	}
	record, hasResult := db.core.PrimaryRecord()
	if !hasResult || db.written != nil && *db.written == record {
		db.w.after(10*time.Millisecond, func() { db.storeRecords(run) })
		return
	}
	db.w.after(db.w.randomDuration(0, simLongestWrite), func() {
		if run != db.run {
			return
		}
		db.written = &record
		if !db.isReadOnly {
			db.disk = &record
		}
		db.call(func(c *Core, now time.Duration) { c.NotePrimaryRecordStored(now, record, !db.isReadOnly) })
		db.storeRecords(run)
	})
}

func (db *simDatabase) checkRegularly(run int) {
	if run != db.run {
		return
	}
	db.w.after(simCheckInterval+db.w.randomDuration(0, simCheckInterval/10), func() { db.checkRegularly(run) })
	db.checkOnce()
}

// A trackingCore is a Core of this version or of the release, as a tracker for the primary sees it.
type trackingCore interface {
	SetPrimaryResult(now time.Duration, result primary.Result, passedCheckBeganAt time.Duration)
	Pin(now time.Duration, to NodeID)
}

func (db *simDatabase) tell(f func(c trackingCore, now time.Duration)) {
	db.input(db.run, func() { f(db.activeCore().(trackingCore), db.localTime()) })
}

func (db *simDatabase) checkOnce() {
	if db.isUntracked {
		db.disk = nil
		db.written = nil
		db.call((*Core).ForgetPrimary)
		return
	}
	run := primary.Run{ID: db.reboots << 32}
	if db.isRunning && !db.isUnnamed {
		run = primary.Run{ID: run.ID + db.starts + 1, Listens: true}
	}
	db.failures++
	switch {
	case db.isPrimary && db.isRunning && db.w.now >= db.recoveredAt:
		db.failures = 0
		db.result = primary.Result{Outcome: primary.Passes, Run: run}
		db.passedCheckBeganAt = db.localTime()
	case db.failures >= simCheckFall, db.result.Outcome != primary.Passes:
		db.result = primary.Result{Outcome: primary.Fails, Run: run, Replicates: run.Listens && !db.isPrimary}
	}
	result, beganAt := db.result, db.passedCheckBeganAt
	db.tell(func(c trackingCore, now time.Duration) { c.SetPrimaryResult(now, result, beganAt) })
}

func (db *simDatabase) cutOff(on bool) {
	for _, other := range db.w.nodes {
		if other != db.simNode {
			db.w.setCut(db.simNode, other, on)
		}
	}
}

func (db *simDatabase) startDatabase(isPrimary bool) {
	db.isPrimary = isPrimary
	db.isRunning = true
	db.starts++
}

func (db *simDatabase) cutPower() {
	db.kill()
	db.isRunning = false
}

// boot starts the machine. After the power cut its database needs a recovery.
func (db *simDatabase) boot() {
	db.reboots++
	db.startDatabase(db.isPrimary)
	db.recoveredAt = db.w.now + db.w.randomDuration(time.Second, 3*time.Second)
	db.start()
}

// bootNewMachine starts a machine with a new disk, on which an empty database is a primary.
func (db *simDatabase) bootNewMachine() {
	db.disk = nil
	db.isPrimary = true
	db.boot()
	db.recoveredAt = 0
}

// moveShareTo is 'saru move' on this director.
func (db *simDatabase) moveShareTo(to *simNode) {
	db.tell(func(c trackingCore, now time.Duration) { c.Pin(now, to.id()) })
}

var databaseActions = map[string]func(*simDatabase){
	// These concern the database.
	"promote":          func(db *simDatabase) { db.isPrimary = true },
	"demote":           func(db *simDatabase) { db.isPrimary = false },
	"stop":             func(db *simDatabase) { db.isRunning = false },
	"start-as-primary": func(db *simDatabase) { db.startDatabase(true) },
	"rebuild":          func(db *simDatabase) { db.startDatabase(false) },
	"refuse-briefly":   func(db *simDatabase) { db.recoveredAt = db.w.now + 3*time.Second },
	"unname":           func(db *simDatabase) { db.isUnnamed = true },
	// These concern the machine.
	"power-off":   (*simDatabase).cutPower,
	"boot":        (*simDatabase).boot,
	"new-machine": (*simDatabase).bootNewMachine,
	"cut":         func(db *simDatabase) { db.cutOff(true) },
	"heal":        func(db *simDatabase) { db.cutOff(false) },
	"unplug":      func(db *simDatabase) { db.setCarrier(false) },
	"plug":        func(db *simDatabase) { db.setCarrier(true) },
	"fill-disk":   func(db *simDatabase) { db.isReadOnly = true },
	"lose-record": func(db *simDatabase) { db.disk = nil },
	"recover":     func(db *simDatabase) { db.recoveredAt = db.w.now + 2*simPrimarySettleTime },
	"wait":        func(db *simDatabase) { db.w.run(db.w.now + time.Minute) },
	// These concern the daemon.
	"kill":       func(db *simDatabase) { db.kill() },
	"start":      func(db *simDatabase) { db.start() },
	"restart":    func(db *simDatabase) { db.kill(); db.start() },
	"upgrade":    func(db *simDatabase) { db.kill(); db.release = nil; db.start() },
	"untrack":    func(db *simDatabase) { db.isUntracked = true },
	"track":      func(db *simDatabase) { db.isUntracked = false },
	"drain":      func(db *simDatabase) { fitnessActions["drain"](db.simNode) },
	"freeze":     func(db *simDatabase) { fitnessActions["freeze"](db.simNode) },
	"outage":     func(db *simDatabase) { fitnessActions["outage"](db.simNode) },
	"client":     func(db *simDatabase) { db.call((*Core).NoteClientPackets) },
	"move-here":  func(db *simDatabase) { db.moveShareTo(db.simNode) },
	"move-there": func(db *simDatabase) { db.moveShareTo(db.w.nodes[1-db.index]) },
}

// runDatabaseSteps runs steps that are separated by commas. Each has actions with their directors, which
// happen at once, and then who serves afterwards. Nobody else may begin to serve meanwhile.
func (w *world) runDatabaseSteps(t *testing.T, databases []*simDatabase, steps string) {
	t.Helper()
	w.settle(t, simPrimarySettleTime)
	for step := range strings.SplitSeq(steps, ", ") {
		words := strings.Fields(step)
		for ; len(words) > 1; words = words[2:] {
			databaseActions[words[0]](databases[words[1][1]-'0'])
		}
		allowed := w.servingNames() + "+" + words[0] + "+-"
		for end := w.now + simPrimarySettleTime; w.now < end; {
			w.run(w.now + 20*time.Millisecond)
			for name := range strings.SplitSeq(w.servingNames(), "+") {
				if !strings.Contains(allowed, name) {
					t.Fatalf("%s: %s serves for a moment\n%s", step, name, w.dump())
				}
			}
		}
		if got := w.servingNames(); got != words[0] || len(w.failures) > 0 {
			t.Fatalf("%s: %s serve; %v\n%s", step, got, w.failures, w.dump())
		}
	}
}
