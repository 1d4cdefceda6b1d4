package differential

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"saru/test/ambient"
)

// An ambientCost is what an event around the pair has cost. Its times count from the clients' start.
type ambientCost struct {
	cost
	record ambient.Record
	moves  []time.Duration
	// ended describes the pools' connections that have ended or hang, although their director lives.
	ended []string
	// longestWait is the most time that an answer on a pool's connection has taken.
	longestWait time.Duration
	falseAlarms []ambient.Alarm
	// hasEndedFlooding means that mode auto has changed to forwarding.
	hasEndedFlooding bool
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
	// stall is the longest time for which the machine stood still.
	stall time.Duration
}

// judge returns the ways in which saru was worse than keepalived.
func (m ambientMeasurement) judge(c ambientCase) (problems []string) {
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	got, oracle := m.saru, m.keepalived
	if len(got.ended) > 0 && len(oracle.ended) == 0 {
		add("%d connections ended, and none under keepalived; one %s", len(got.ended), got.ended[0])
	}
	if n := got.countOwnersScripts(); n > 0 && oracle.countOwnersScripts() == 0 {
		add("the owner ran %d scripts, and none under keepalived", n)
	}
	if n := len(got.falseAlarms); n > 0 {
		first := got.falseAlarms[0]
		add("%d polls gave level 2 while all clients were served, first d%d at %.2f s: %s", n, first.Role+1, first.At.Seconds(), first.Reason)
	}
	if len(got.moves) > 0 && len(oracle.moves) == 0 && !c.justifiesMoves() {
		add("clients moved %d times, and never under keepalived", len(got.moves))
	}
	if got.hasEndedFlooding && c.event.Kind.Traits().IsOverload {
		add("mode auto ended flooding, although the LAN is as it was")
	}
	for i, name := range clientNames {
		lost, lostByOracle := c.countAvoidableLosses(got, i), c.countAvoidableLosses(oracle, i)
		if lost > lostByOracle+c.countSpareRequests() {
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
func (c ambientCase) justifiesMoves() bool {
	kind := c.event.Kind
	return c.mode == "auto" && (kind == ambient.MachinePauses || len(kind.Traits().Kills) > 0)
}

// countAvoidableLosses leaves out the requests that a client has sent while the event cut it off. On
// a busy machine that time differs between the sites.
func (c ambientCase) countAvoidableLosses(site ambientCost, client int) (count int) {
	const farClient = 1
	isCutOff := c.isOutage() && (client == farClient || c.event.Kind.Traits().Harm == ambient.HarmsAllClients)
	for _, sent := range site.lost[client] {
		isDuringEvent := site.record.Began <= sent && sent <= site.record.Repaired
		if !isCutOff || !isDuringEvent {
			count++
		}
	}
	return count
}

// countSpareRequests returns how many more requests a client may lose than under keepalived. After an
// outage chance adds up to a second, because a host repeats its ARP request only that often.
func (c ambientCase) countSpareRequests() int {
	if c.isOutage() {
		return 2 * requestsPerSecond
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

// formatAmbientResults returns a table by kind and mode, the stalled attempts, and the failures.
func formatAmbientResults(results []ambientResult) string {
	var text strings.Builder
	text.WriteString("Two numbers are those of keepalived / saru.\n")
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "event\tmode\tevents\tlost requests\tended connections\towner's scripts\tmoves\tfalse alarms\tsaru worse")
	for _, kind := range ambient.ListAllKinds() {
		for _, mode := range ambientModes {
			matching := slices.DeleteFunc(slices.Clone(results), func(r ambientResult) bool { return r.event.Kind != kind || r.mode != mode })
			if len(matching) > 0 {
				fmt.Fprintf(table, "%s\t%s\t%s\n", kind, mode, formatAmbientSums(matching))
			}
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
	var lost, ended, scripts, moves [2]int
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
			moves[i] += len(c.moves)
		}
	}
	cells := fmt.Sprint(len(results))
	for _, sums := range [][2]int{lost, ended, scripts, moves} {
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
		ownerScript   = ambientCost{cost: cost{scripts: []script{{director: 0}}}}
		standbyScript = ambientCost{cost: cost{scripts: []script{{director: 1}}}}
		loses         = ambientCost{cost: cost{lost: [2][]time.Duration{make([]time.Duration, requestsPerSecond+1)}}}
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
		"new clients leave a paused proxy":  {ambient.MachinePauses, "auto", waits, moves, true},
		"a paused proxy loses a connection": {ambient.MachinePauses, "auto", waits, resets, false},
		"a paused owner loses the share":    {ambient.MachinePauses, "single", waits, moves, false},
		"hung servers end flooding":         {ambient.OverloadServersHang, "auto", waits, ambientCost{hasEndedFlooding: true}, false},
		"an outage without effect":          {ambient.SwitchPauses, "single", nothing, nothing, false},
	} {
		m := ambientMeasurement{keepalived: c.keepalived, saru: c.saru}
		if problems := m.judge(ambientCase{mode: c.mode, event: ambient.Event{Kind: c.kind}}); (len(problems) == 0) != c.passes {
			t.Errorf("%s: problems %q, want a pass: %t", name, problems, c.passes)
		}
	}
}
