package proberules

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/test/need"
)

var ownerSeeds = flag.Uint64("owner.seeds", 24, "how many random clusters in mode single to simulate")

// A scenario's steps are actions with their director, and pauses. Each begins after 20 s without
// a fault, and ends with two quiet minutes.
func TestSingleModeShareGoesToDirectorThatServes(t *testing.T) {
	pair := func(servers serverKind, secondPath Outcome) ownerSite {
		return ownerSite{directors: 2, failback: true, servers: servers, secondPath: secondPath, startTime: 8 * time.Second}
	}
	plain, dnat := pair(serverAlwaysRuns, OutcomeInconclusive), pair(serverWithoutListener, OutcomeInconclusive)
	three := ownerSite{directors: 3, failback: true}
	for _, c := range []struct {
		name       string
		site       ownerSite
		steps      string
		wantOwners string
		// maxUnserved is the most seconds for which clients may get nothing.
		maxUnserved float64
		wantStates  string
	}{
		{"all is well", dnat, "1s", "d1", 0, "fit, fit"},
		{"no failback to a dead server", plain, "stop d1, kill-server d1, 5s, restart d1", "d1 d2", 0, "server down, fit"},
		{"a failback to a firewall is undone", plain, "stop d1, block d1, 5s, restart d1", "d1 d2 d1 d2", 5.5, "unproven, fit"},
		{"a short restart of the server moves nothing", plain, "kill-server d1, 1s, start-server d1", "d1", 1, "fit, fit"},
		{"a repaired server gets the share back", plain, "kill-server d1, 30s, start-server d1", "d1 d2 d1", 3, "fit, fit"},
		{"but not twice", plain, "kill-server d1, 9s, start-server d1, 9s, kill-server d1, 9s, start-server d1", "d1 d2 d1 d2", 6, "fit, fit"},
		{"a standby with a dead server is skipped", three, "kill-server d2, 1s, kill-server d1", "d1 d3", 3, "server down, server down, fit"},
		{"a failed owner keeps the share against a dead server", plain, "kill-server d1, 9s, block d2, 40s, unblock d2", "d1 d2", 43, "server down, fit"},
		{"the director without a firewall is found", three, "block d1, block d2", "d1 d2 d3", 10, "unproven, unproven, fit"},
		{"a path that is refused everywhere", pair(serverWithoutListener, ResetByDirector), "kill-server d1", "d1 d2", 5, "unproven, fit"},
		{"a path that is silent everywhere", pair(serverWithoutListener, OutcomeNoReply), "kill-server d1", "d1 d2", 5, "unproven, fit"},
		{"one path fails on the owner", pair(serverAlwaysRuns, OutcomeAccepted), "break-path d1", "d1", 0, "fit, fit"},
		{"one path fails everywhere", pair(serverAlwaysRuns, OutcomeAccepted), "break-path d1, break-path d2", "d1", 0, "fit, fit"},
		{"its clients fail on the owner", pair(serverAlwaysRuns, OutcomeAccepted), "use-path d1, break-path d1", "d1 d2", 0, "unproven, fit"},
		{"its clients fail everywhere", pair(serverAlwaysRuns, OutcomeAccepted), "use-path d1, break-path d1, break-path d2", "d1 d2", 0, "unproven, fit"},
		{"a slow resource", pair(serverIsResource, OutcomeInconclusive), "move d2", "d1 d2", 8, "fit, fit"},
		{"the standby is drained", dnat, "drain d2, kill-server d1, 70s, undrain d2", "d1 d2", 71, "unproven, fit"},
		{"moves are frozen", dnat, "freeze d1, kill-server d1, 70s, unfreeze d1", "d1 d2", 71, "unproven, fit"},
		{"the cause is common to all", dnat, "block d1, block d2, 15s, unblock d1, unblock d2", "d1 d2 d1", 15, "fit, fit"},
		{"health checks explain the failure", pair(serverBehindIPVS, OutcomeInconclusive), "kill-server d1, 30s, start-server d1", "d1 d2 d1", 5, "fit, fit"},
		{"a move shows the repair", plain, "block d1, 70s, unblock d1, move d1", "d1 d2 d1", 5, "fit, fit"},
		{"an allow-list is added", plain, "allow-list d1, 30m", "d1", 0, "fit, fit"},
		{"an allow-list is added before a container", dnat, "allow-list d1, 30m", "d1", 0, "fit, fit"},
		{"a container dies while no client calls", dnat, "idle d1, kill-server d1", "d1 d2", 5, "unproven, fit"},
		{"probes never got in", ownerSite{directors: 2, failback: true, dropsProbes: true}, "1s", "d1", 0, "fit, fit"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newOwnerWorld(c.site, nil)
			w.run(20 * time.Second)
			w.owners = w.owners[len(w.owners)-1:]
			var unserved time.Duration
			for step := range strings.SplitSeq(c.steps+", 2m", ", ") {
				if pause, err := time.ParseDuration(step); err == nil {
					unserved += w.run(pause)
				} else {
					w.do(strings.Fields(step)[0], w.all[step[len(step)-1]-'1'])
				}
			}
			var states []string
			for _, d := range w.all {
				states = append(states, d.state.String())
			}
			if owners := strings.Join(w.owners, " "); owners != c.wantOwners || unserved.Seconds() > c.maxUnserved || strings.Join(states, ", ") != c.wantStates {
				t.Errorf("owners %s, unserved for %v, states %q; want %s, at most %v s, %s\n%v", owners, unserved, states, c.wantOwners, c.maxUnserved, c.wantStates, w)
			}
		})
	}
}

// A standby that has lost the clients' LAN gets no answer through any owner.
func TestStandbyThatHearsNobodyDoesNotBlameOwner(t *testing.T) {
	var b observedBreaker
	for now := time.Duration(0); now < time.Minute; now += ownerSimStep {
		state, _ := b.Update(now, ownerInput{
			Name: "d1", Directors: []SingleModeDirector{{Name: "d1", HasShare: true}, {Name: "d2", IsHealthy: true, Notice: OwnerNotice{AnsweredPaths: 1}}},
			ReportsByPath: []map[string]Report{{"d1": {}, "d2": {ViewByDirector: map[string]View{"d1": ViewSilent}, LANReach: HearsNoLANHost}}},
		})
		if state != OwnerFit {
			t.Fatalf("after %v the owner's state is %v", now, state)
		}
	}
}

var (
	operatorActions = strings.Fields("stop restart restart drain undrain undrain freeze unfreeze unfreeze unfreeze move cut heal heal")
	faultActions    = strings.Fields("kill-server kill-server kill-server boot-without-server start-server start-server " +
		"block boot-behind-firewall boot-behind-firewall unblock break-path repair-path repair-all repair-all")
)

func TestSingleModeSimulation(t *testing.T) {
	need.Slow(t)
	// In these clusters a director that served on one path waited beside an owner that served nobody.
	seeds := []uint64{437, 510, 616, 833, 850}
	for seed := range *ownerSeeds {
		seeds = append(seeds, seed)
	}
	for _, seed := range seeds {
		r := rand.New(rand.NewPCG(seed, 0))
		site := ownerSite{
			directors: 2 + r.IntN(3), failback: r.IntN(3) > 0, servers: serverKind(seed % uint64(serverKindCount)), dropsProbes: r.IntN(8) == 0,
			startTime:  time.Duration(r.IntN(25)) * time.Second,
			secondPath: []Outcome{OutcomeInconclusive, OutcomeAccepted, OutcomeNoReply, ResetByDirector}[r.IntN(4)],
		}
		if site.servers == serverAlwaysRuns {
			site.programs = programKind(seed / uint64(serverKindCount) % uint64(programKindCount))
		}
		w := newOwnerWorld(site, r)
		if err := w.runRandomEvents(seed%5 == 4); err != nil {
			t.Errorf("seed %d: %v\n%v", seed, err, w)
		}
	}
}

// runRandomEvents performs bursts of random actions, and checks the quiet time after each.
func (w *ownerWorld) runRandomEvents(isFaultless bool) error {
	actions := operatorActions
	if !isFaultless {
		actions = slices.Concat(actions, faultActions)
	}
	w.run(w.startTime + 20*time.Second)
	servedAt := w.now
	for range 12 {
		for range 1 + w.IntN(3) {
			d := w.all[w.IntN(len(w.all))]
			if w.owner != nil && w.IntN(3) == 0 {
				d = w.owner
			}
			w.run(time.Duration(w.IntN(24)) * ownerSimStep)
			w.do(actions[w.IntN(len(actions))], d)
		}
		quiet := []time.Duration{15, 15, 40, 100, 300}[w.IntN(5)] * time.Second
		if err := w.checkQuietTime(quiet, &servedAt, isFaultless); err != nil {
			return err
		}
	}
	return nil
}

// checkQuietTime lets time pass without an action, and checks the properties of
// SingleModeBreaker. servedAt is when the last outage ended for good.
func (w *ownerWorld) checkQuietTime(quiet time.Duration, servedAt *time.Duration, isFaultless bool) error {
	began, firstOwner, allowed := w.now, len(w.owners), w.allowedOutage(w.now-*servedAt)
	for served := time.Duration(0); w.now-began < quiet; {
		moves := len(w.owners)
		w.step()
		hasMoved, elapsed := len(w.owners) > moves, w.now-began
		switch {
		case isFaultless && hasMoved && elapsed > noticesArriveWithin+time.Second:
			return errors.New("the share moves without a fault")
		case isFaultless && slices.ContainsFunc(w.all, func(d *simDirector) bool {
			return d.isUp && d.state != OwnerFit && w.now-d.startedAt > noticesArriveWithin
		}):
			return errors.New("a director is unfit without a fault")
		case hasMoved && served > 30*time.Second:
			return fmt.Errorf("the share leaves an owner that has served for %v", served)
		case !w.areClientsServed() && elapsed > allowed && w.mustServe():
			return fmt.Errorf("clients get nothing for %v, although a director could serve them", elapsed)
		}
		if served += ownerSimStep; !w.areClientsServed() {
			served = 0
		} else if served > 2*outageEndsAfter+w.startTime && !w.owner.isSecondPathBroken && w.isOwnerProbed() {
			*servedAt = w.now
		}
	}
	// Each director is tried at once, and after each delay. The share may return after each try.
	tries := 2 + math.Log2(float64(quiet/firstRetryDelay))
	if moves := len(w.owners) - firstOwner; float64(moves) > float64(2*len(w.all)-2)*tries {
		return fmt.Errorf("the share moves %d times in %v", moves, quiet)
	}
	return nil
}

// allowedOutage returns for how long from now clients may get nothing beside a director that
// could serve them. outage is for how long they may have got nothing already.
func (w *ownerWorld) allowedOutage(outage time.Duration) time.Duration {
	if w.servers == serverAlwaysRuns && w.programs == noPrograms && !slices.ContainsFunc(w.all, func(d *simDirector) bool { return d.isBlocked || d.isSecondPathBroken || d.state >= OwnerFailed }) {
		return ServerRestartTime + time.Second
	}
	// Only a try shows whether a director serves.
	allowed := time.Duration(len(w.all)) * w.tryDuration()
	if !slices.ContainsFunc(w.all, func(d *simDirector) bool { return w.couldServe(d) && !d.isDrained && !w.hasOutage(d) }) {
		allowed += firstRetryDelay + outage
	}
	return allowed
}

// tryDuration returns how long it may take to find out whether a new owner serves.
func (w *ownerWorld) tryDuration() time.Duration {
	try := 6 * time.Second
	if w.servers == serverIsResource {
		try += w.startTime + serverWarmUpTime
	}
	return try
}

func (w *ownerWorld) isOwnerProbed() bool {
	return !w.dropsProbes && slices.ContainsFunc(w.all, func(d *simDirector) bool { return d != w.owner && w.hasJoined(d) })
}

// mustServe reports whether a director could serve and may have the share, and whether the
// owner's failure can be told from a firewall that keeps only probes out.
func (w *ownerWorld) mustServe() bool {
	if w.isFrozen || !slices.ContainsFunc(w.all, func(d *simDirector) bool { return w.couldServe(d) && !d.isDrained }) {
		return false
	}
	if w.dropsProbes {
		return w.servers == serverAlwaysRuns && !w.owner.isBlocked
	}
	wasAnswered := slices.ContainsFunc(w.all, func(d *simDirector) bool { return w.hasJoined(d) && d.notice.AnsweredPaths != 0 })
	return wasAnswered || !w.owner.isBlocked && w.secondPath != OutcomeNoReply && !w.owner.isSecondPathBroken
}

func FuzzOwnerNoticeSurvivesEncoding(f *testing.F) {
	f.Add("fuFLS027")
	f.Add("\xff 9D")
	f.Fuzz(func(t *testing.T, text string) {
		n := ParseOwnerNotice(text)
		if again := ParseOwnerNotice("fusavt" + n.Text()); again != n {
			t.Errorf("%+v became %+v", n, again)
		}
	})
}
