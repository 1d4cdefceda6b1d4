package keepalived

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"saru/membership"
	"saru/test/lib/ambient"
)

// An ambientCost is what an event around the pair has cost. Its times count from the clients' start.
type ambientCost struct {
	cost
	record ambient.Record
	moves  []time.Duration
	// changes has, for each of clientNames, the times at which a new connection reached another
	// director than before. It means nothing in mode forward, which spreads the connections.
	changes [2][]time.Duration
	// ended describes the pools' connections that have ended or hang, although their director lives.
	ended []string
	// longestWait is the most time that an answer on a pool's connection has taken.
	longestWait time.Duration
	falseAlarms []ambient.Alarm
	// unrest says why the site is not yet as it was before the event, or is empty.
	unrest string
}

func (c ambientCost) countOwnersScripts() (count int) {
	for _, s := range c.scripts {
		if s.director == int(ambient.Owner) {
			count++
		}
	}
	return count
}

func (c ambientCost) String() string {
	return fmt.Sprintf("\n\tevent: from %.2f to %.2f s%v\n\tmoves: %v\n\tended connections: %d\n\tfalse alarms: %d",
		c.record.Began.Seconds(), c.record.Repaired.Seconds(), c.cost, c.moves, len(c.ended), len(c.falseAlarms))
}

type ambientMeasurement struct {
	keepalived, saru ambientCost
	// lease is that of saru's site.
	lease time.Duration
	// stall is the longest time for which the machine stood still.
	stall time.Duration
}

// judge returns the ways in which saru was worse than keepalived.
func (m ambientMeasurement) judge(c ambientCase) (problems []string) {
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	got, oracle := m.saru, m.keepalived
	// In mode spread a connection to a server on a director ends when its address moves.
	mayEnd := c.mode == "spread" && m.justifiesMoves(c)
	if len(got.ended) > 0 && len(oracle.ended) == 0 && !mayEnd {
		add("%d connections ended, and none under keepalived; one %s", len(got.ended), got.ended[0])
	}
	if n := got.countOwnersScripts(); n > m.countExcusedScripts(c) && oracle.countOwnersScripts() == 0 && !m.mayCloseOwner(c) {
		add("the owner ran %d scripts, and none under keepalived", n)
	}
	if c.hasWitness && !slices.Contains(c.event.Kind.Traits().Kills, ambient.Owner) {
		if n := got.countPromotions(int(ambient.Standby)); n > 0 || len(got.moves) > 0 {
			add("despite the witness, the standby became MASTER %d times and clients moved %d times", n, len(got.moves))
		}
	}
	// In a split both directors hold the address, so only the clients can tell how often they have moved.
	isSplit := c.event.Kind == ambient.DirectorsSplit
	if n := len(got.falseAlarms); n > 0 {
		first := got.falseAlarms[0]
		add("%d polls gave level 2 while all clients were served, first d%d at %.2f s: %s", n, first.Role+1, first.At.Seconds(), first.Reason)
	}
	if len(got.moves) > 0 && len(oracle.moves) == 0 && !isSplit && !m.justifiesMoves(c) {
		add("clients moved %d times, and never under keepalived", len(got.moves))
	}
	for i, name := range clientNames {
		// One change and one back may differ by chance, because the last announcement wins.
		if isSplit && len(got.changes[i]) > len(oracle.changes[i])+2 {
			add("the client %s changed director at %v, and under keepalived at %v", name, got.changes[i], oracle.changes[i])
		}
		lost, lostByOracle := m.countAvoidableLosses(c, got, i), m.countAvoidableLosses(c, oracle, i)
		if lost > lostByOracle+c.countSpareRequests(len(got.record.Rounds)) {
			add("the client %s lost %d requests that the event does not explain, and %d under keepalived", name, lost, lostByOracle)
		}
	}
	if got.unrest != "" {
		add("%v after the repair %s", afterRepair+quietPatience, got.unrest)
	}
	if len(got.masters) > 1 {
		add("both directors end as MASTER")
	}
	if c.isOutage() && oracle.countLost() == 0 && oracle.longestWait < poolInterval {
		add("the event had no effect: no client of keepalived had to wait")
	}
	return problems
}

// isOutage reports whether some clients must notice the event under any program.
func (c ambientCase) isOutage() bool {
	traits := c.event.Kind.Traits()
	return traits.Harm != ambient.HarmsNobody && !traits.IsInstant
}

// justifiesMoves reports whether the event takes away a director that has clients.
func (m ambientMeasurement) justifiesMoves(c ambientCase) bool {
	if c.mode == "single" {
		return false
	}
	switch c.event.Kind {
	case ambient.MachinePauses, ambient.DaemonStallsOften, ambient.DaemonStallsOnce:
		return m.outlastsLease(c)
	}
	traits := c.event.Kind.Traits()
	return traits.NeedsTrunk || len(traits.Kills) > 0
}

// mayCloseOwner reports whether the event leaves the owner without a majority for a lease. It must close then.
func (m ambientMeasurement) mayCloseOwner(c ambientCase) bool {
	switch c.event.Kind {
	case ambient.SwitchPauses, ambient.SwitchRestarts, ambient.SwitchStutters, ambient.DirectorsPause:
		return c.hasWitness && m.outlastsLease(c)
	}
	return false
}

// countExcusedScripts returns how many scripts the owner may run under saru, although it runs none
// under keepalived.
func (m ambientMeasurement) countExcusedScripts(c ambientCase) int {
	const scriptsPerClose = 2
	switch roundTrip := 2 * c.event.Delay; {
	case c.event.Kind == ambient.DirectorsSplit && m.saru.hasStandbyClientsAtRepair():
		// The director that has the clients keeps them until the failback.
		return scriptsPerClose
	case c.event.Kind == ambient.QueuesFill && m.lease < roundTrip:
		// Such a lease can end while the delay grows.
		return scriptsPerClose * m.saru.countClosesEndedWithin(3*roundTrip)
	}
	return 0
}

// countClosesEndedWithin returns in how many rounds the owner has closed once, and has been MASTER
// again within a limit from the round's start.
func (c ambientCost) countClosesEndedWithin(limit time.Duration) (count int) {
	for _, r := range c.record.Rounds {
		early := slices.DeleteFunc(slices.Clone(c.scripts), func(s script) bool {
			return s.director != int(ambient.Owner) || s.at < r.Began || s.at > r.Began+limit
		})
		if len(early) == 2 && early[1].role == "master" {
			count++
		}
	}
	return count
}

// hasStandbyClientsAtRepair reports whether some client's last connection before the repair reached the standby.
func (c ambientCost) hasStandbyClientsAtRepair() bool {
	return slices.ContainsFunc(c.changes[:], func(changes []time.Duration) bool {
		earlierChanges, _ := slices.BinarySearch(changes, c.record.Repaired)
		return earlierChanges%2 == 1
	})
}

// outlastsLease reports whether a lease can end in a round. It counts from the last heartbeat before
// the round, and the next heartbeat comes only some time after the round.
func (m ambientMeasurement) outlastsLease(c ambientCase) bool { return c.event.Length > m.lease*3/4 }

// countAvoidableLosses leaves out the requests that a client has sent while the event cut it off. On
// a busy machine that time differs between the sites.
func (m ambientMeasurement) countAvoidableLosses(c ambientCase, site ambientCost, client int) (count int) {
	const farClient = 1
	isCutOff := c.isOutage() && (client == farClient || c.event.Kind.Traits().Harm == ambient.HarmsAllClients)
	count = len(site.lost[client])
	for _, r := range site.record.Rounds {
		countLostUntil := func(end time.Duration) int {
			isOutside := func(sent time.Duration) bool { return sent < r.Began || sent > end }
			return len(slices.DeleteFunc(slices.Clone(site.lost[client]), isOutside))
		}
		switch {
		case isCutOff:
			count -= countLostUntil(r.Repaired)
		case c.mode != "single" && c.strikesStandby():
			// Half of the requests belong to the director that idles under keepalived.
			length := min(m.findTakeoverTime(c), r.Repaired-r.Began)
			count -= min(countLostUntil(r.Began+length), int(length/requestInterval)/2)
		}
	}
	return count
}

// strikesStandby reports whether the event cuts the second director off, or cuts its power.
func (c ambientCase) strikesStandby() bool {
	traits := c.event.Kind.Traits()
	return traits.NeedsTrunk || slices.Contains(traits.Kills, ambient.Standby)
}

// findTakeoverTime returns for how long the second director keeps its clients after the event has struck it.
func (m ambientMeasurement) findTakeoverTime(c ambientCase) time.Duration {
	if c.event.Kind == ambient.TrunkDropsInbound {
		// It is heard, and hears a neighbour, so it must close first: see "A bad link" in docs/operating.md.
		return max(3*time.Second, 2*membership.LeaseWait(m.lease))
	}
	return m.lease
}

// countSpareRequests returns how many more requests a client may lose than under keepalived. After each
// outage chance adds up to a second, because a host repeats its ARP request only that often.
func (c ambientCase) countSpareRequests(rounds int) int {
	if c.isOutage() {
		return (1 + rounds) * requestsPerSecond
	}
	return requestsPerSecond
}

// An ambientResult has all attempts at one case.
type ambientResult struct {
	ambientCase
	// measurement is the attempt that counts. It is nil if a site could not be set up or driven.
	measurement *ambientMeasurement
	stalls      []stalledAttempt
}

func (r ambientResult) listProblems() []string {
	if r.measurement == nil {
		return []string{"no measurement"}
	}
	return r.measurement.judge(r.ambientCase)
}

// formatAmbientResults returns a table by kind and setup, the stalled attempts, and the failures.
func formatAmbientResults(results []ambientResult) string {
	var text strings.Builder
	text.WriteString("Two numbers are those of keepalived / saru.\n")
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "event\tsetup\tevents\tlost requests\tended connections\towner's scripts\tstandby MASTER\tmoves\tfalse alarms\tsaru worse")
	for _, p := range listPairings() {
		matching := slices.DeleteFunc(slices.Clone(results), func(r ambientResult) bool { return p != pairing{r.event.Kind, r.setup} })
		if len(matching) > 0 {
			fmt.Fprintf(table, "%s\t%v\t%s\n", p.kind, p.setup, formatAmbientSums(matching))
		}
	}
	fmt.Fprintf(table, "all\t\t%s\n", formatAmbientSums(results))
	_ = table.Flush() // A strings.Builder does not fail.

	var failed []string
	for _, r := range results {
		for _, s := range r.stalls {
			fmt.Fprintf(&text, "seed %d: %v\n", r.seed, s)
		}
		if problems := r.listProblems(); len(problems) > 0 {
			fmt.Fprintf(&text, "%v\n\t%s\n", r.ambientCase, strings.Join(problems, "\n\t"))
			failed = append(failed, fmt.Sprint(r.seed))
		}
	}
	if len(failed) > 0 {
		fmt.Fprintf(&text, "to repeat them: make test-ambient LIST=%s\n", strings.Join(failed, ","))
	}
	return text.String()
}

// formatAmbientSums returns the cells of a row from "events" on.
func formatAmbientSums(results []ambientResult) string {
	var lost, ended, scripts, promotions, moves [2]int
	var alarms, worse int
	for _, r := range results {
		if len(r.listProblems()) > 0 {
			worse++
		}
		if r.measurement == nil {
			continue
		}
		alarms += len(r.measurement.saru.falseAlarms)
		for i, c := range [2]ambientCost{r.measurement.keepalived, r.measurement.saru} {
			lost[i] += c.countLost()
			ended[i] += len(c.ended)
			scripts[i] += c.countOwnersScripts()
			promotions[i] += c.countPromotions(int(ambient.Standby))
			moves[i] += len(c.moves)
		}
	}
	cells := fmt.Sprint(len(results))
	for _, sums := range [][2]int{lost, ended, scripts, promotions, moves} {
		cells += fmt.Sprintf("\t%d / %d", sums[0], sums[1])
	}
	return cells + fmt.Sprintf("\t%d\t%d", alarms, worse)
}

func TestAmbientJudgeAllowsOnlyWhatKeepalivedDoesToo(t *testing.T) {
	var (
		nothing       ambientCost
		waits         = ambientCost{longestWait: time.Second}
		resets        = ambientCost{ended: []string{"reset"}}
		moves         = ambientCost{moves: []time.Duration{0}}
		alarms        = ambientCost{falseAlarms: []ambient.Alarm{{}}}
		ownerScript   = ambientCost{scripts: []script{{director: 0}}}
		standbyScript = ambientCost{scripts: []script{{director: 1}}}
		loses         = ambientCost{lost: [2][]time.Duration{make([]time.Duration, requestsPerSecond+1)}}
	)
	for name, c := range map[string]struct {
		kind             ambient.Kind
		mode             string
		keepalived, saru ambientCost
		passes           bool
	}{
		"nothing happens":                   {ambient.AllowList, "single", nothing, nothing, true},
		"a false alarm":                     {ambient.AllowList, "single", nothing, alarms, false},
		"lost requests":                     {ambient.AllowList, "single", nothing, loses, false},
		"both owners run a script":          {ambient.AllowList, "single", ownerScript, ownerScript, true},
		"a standby's script is no excuse":   {ambient.AllowList, "single", standbyScript, ownerScript, false},
		"a lasting warning":                 {ambient.AllowList, "single", nothing, ambientCost{unrest: "health is 1"}, false},
		"new clients leave a paused proxy":  {ambient.MachinePauses, "forward", waits, moves, true},
		"a paused proxy loses a connection": {ambient.MachinePauses, "forward", waits, resets, false},
		"an address leaves a paused proxy":  {ambient.MachinePauses, "spread", waits, resets, true},
		"a reset without a reason to move":  {ambient.AllowList, "spread", nothing, resets, false},
		"a paused owner loses the share":    {ambient.MachinePauses, "single", waits, moves, false},
		"an outage without effect":          {ambient.SwitchPauses, "single", nothing, nothing, false},
	} {
		m := ambientMeasurement{keepalived: c.keepalived, saru: c.saru, lease: defaultLease}
		if problems := m.judge(ambientCase{mode: c.mode, event: ambient.Event{Kind: c.kind, Length: time.Second}}); (len(problems) == 0) != c.passes {
			t.Errorf("%s: problems %q, want a pass: %t", name, problems, c.passes)
		}
	}
}

func TestAmbientJudgeExcusesOnlyWhatTheLeaseRequires(t *testing.T) {
	const s = time.Second
	change := func(times int) ambientCost {
		return ambientCost{changes: [2][]time.Duration{make([]time.Duration, times)}}
	}
	lose := func(oneIn int, length time.Duration) (c ambientCost) {
		c.record.Rounds = []ambient.Round{{Began: 0, Repaired: 20 * s}}
		for at := time.Duration(0); at < length; at += time.Duration(oneIn) * requestInterval {
			c.lost[0] = append(c.lost[0], at)
		}
		return c
	}
	stepDown := func(times int, changes ...time.Duration) (c ambientCost) {
		c.record.Repaired = 30 * s
		c.changes[0] = changes
		c.scripts = make([]script, 2*times)
		return c
	}
	var (
		nothing  ambientCost
		waits    = ambientCost{longestWait: s}
		moves    = ambientCost{moves: []time.Duration{0}}
		closes   = ambientCost{scripts: []script{{director: 0, role: "fault"}}}
		promotes = ambientCost{longestWait: s, scripts: []script{{director: 1, role: "master"}}}
	)
	for name, c := range map[string]struct {
		kind             ambient.Kind
		length           time.Duration
		setup            setup
		keepalived, saru ambientCost
		passes           bool
	}{
		"a long pause closes the owner":             {ambient.SwitchPauses, 5 * s, pairWithWitness, waits, closes, true},
		"it closes an owner without a witness":      {ambient.SwitchPauses, 5 * s, singlePair, waits, closes, false},
		"a short pause closes the owner":            {ambient.SwitchPauses, 2 * s, pairWithWitness, waits, closes, false},
		"a long pause promotes the standby":         {ambient.SwitchPauses, 5 * s, pairWithWitness, promotes, promotes, false},
		"the owner's death promotes the standby":    {ambient.RouterDiesWithOwner, 20 * s, pairWithWitness, promotes, promotes, true},
		"a stall within the lease moves clients":    {ambient.DaemonStallsOnce, 2 * s, forwardPair, nothing, moves, false},
		"clients change there and back":             {ambient.DirectorsSplit, 30 * s, singlePair, nothing, change(2), true},
		"clients alternate":                         {ambient.DirectorsSplit, 30 * s, singlePair, change(2), change(6), false},
		"the standby has the clients at the repair": {ambient.DirectorsSplit, 30 * s, singlePair, nothing, stepDown(1, 4*s, 41*s), true},
		"the owner has them, and steps down":        {ambient.DirectorsSplit, 30 * s, singlePair, nothing, stepDown(1, 4*s, 20*s), false},
		"the owner steps down twice":                {ambient.DirectorsSplit, 30 * s, singlePair, nothing, stepDown(2, 4*s, 41*s), false},
		"a mute director costs a lease":             {ambient.TrunkDropsOutbound, 20 * s, forwardPair, nothing, lose(2, 3*s), true},
		"a mute director costs two leases":          {ambient.TrunkDropsOutbound, 20 * s, forwardPair, nothing, lose(2, 7*s), false},
		"a deaf director costs two leases":          {ambient.TrunkDropsInbound, 20 * s, forwardPair, nothing, lose(2, 7*s), true},
		"a deaf director costs three leases":        {ambient.TrunkDropsInbound, 20 * s, forwardPair, nothing, lose(2, 10*s), false},
		"it costs the owner's clients too":          {ambient.TrunkDropsInbound, 20 * s, forwardPair, nothing, lose(1, 7*s), false},
		"a cut of the standby costs a lease":        {ambient.TrunkDropsInbound, 20 * s, singlePair, nothing, lose(2, 3*s), false},
		"a dead director costs a lease":             {ambient.StrangersWithoutStandby, 20 * s, forwardPair, nothing, lose(2, 3*s), true},
		"a dead director costs two leases":          {ambient.StrangersWithoutStandby, 20 * s, forwardPair, nothing, lose(2, 7*s), false},
		"a dead standby costs a lease":              {ambient.StrangersWithoutStandby, 20 * s, singlePair, nothing, lose(2, 3*s), false},
	} {
		m := ambientMeasurement{keepalived: c.keepalived, saru: c.saru, lease: 3400 * time.Millisecond}
		if problems := m.judge(ambientCase{setup: c.setup, event: ambient.Event{Kind: c.kind, Length: c.length}}); (len(problems) == 0) != c.passes {
			t.Errorf("%s: problems %q, want a pass: %t", name, problems, c.passes)
		}
	}
}

func TestAmbientJudgeExcusesOnlyABriefCloseBehindFullQueues(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		lease, closedAt, openedAt time.Duration
		passes                    bool
	}{
		"while the delay grows": {defaultLease, 1 * s, 2 * s, true},
		"until the peak ends":   {defaultLease, 1 * s, 6 * s, false},
		"under a steady delay":  {defaultLease, 4 * s, 5 * s, false},
		"with a long lease":     {3400 * time.Millisecond, 1 * s, 2 * s, false},
	} {
		m := ambientMeasurement{lease: c.lease}
		m.saru.record.Rounds = []ambient.Round{{Began: 0, Repaired: 6 * s}}
		m.saru.scripts = []script{{at: c.closedAt, role: "backup"}, {at: c.openedAt, role: "master"}}
		event := ambient.Event{Kind: ambient.QueuesFill, Delay: 600 * time.Millisecond}
		if problems := m.judge(ambientCase{setup: singlePair, event: event}); (len(problems) == 0) != c.passes {
			t.Errorf("%s: problems %q, want a pass: %t", name, problems, c.passes)
		}
	}
}
