package owner_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"saru/internal/command/configdir"
	"saru/internal/command/setup/request"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/test/lib/fixture/setuptest"
	"saru/test/lib/need"
)

// A modelTracker is a line of track_script or track_file. value is the exit status or the number.
type modelTracker struct {
	isFile, isReversed bool
	weight, value      int
}

// A modelRouter is one keepalived 2.2.7, after vrrp.c, vrrp_track.c and track_file.c.
type modelRouter struct {
	priority  int
	noPreempt bool
	// A sync group ignores the weights of its instances, unless it heeds them by a keyword.
	isSynced, heedsWeights bool
	trackers               [3]modelTracker
}

func (r *modelRouter) formatFile() (text string) {
	lines := []string{"state BACKUP", fmt.Sprint("priority ", r.priority)}
	if r.noPreempt {
		lines = append(lines, "nopreempt")
	}
	for i, t := range r.trackers {
		definition, list := "vrrp_script t%d {\nscript /bin/t%[1]d\n}\n", "track_script"
		if t.isFile {
			definition, list = "track_file t%d {\nfile /run/t%[1]d\n}\n", "track_file"
		}
		text += fmt.Sprintf(definition, i)
		lines = append(lines, fmt.Sprintf("%s {\nt%d weight %d %s\n}", list, i, t.weight, map[bool]string{true: "reverse"}[t.isReversed]))
	}
	if r.isSynced {
		text += "vrrp_sync_group G {\ngroup {\nA\nB\n}\n" + map[bool]string{true: "sync_group_tracking_weight"}[r.heedsWeights] + "\n}\n"
		text += setuptest.FormatInstance("B", "10.9.0.111", lines...)
	}
	return text + setuptest.FormatInstance("A", "10.9.0.110", lines...)
}

// computePriority returns 0 for the state FAULT.
func (r *modelRouter) computePriority() int {
	total := r.priority
	for _, t := range r.trackers {
		isFixed := r.priority == 255 || r.isSynced && !r.heedsWeights
		points := t.weight
		if t.isReversed {
			points = -points
		}
		switch {
		case t.weight == 0, isFixed && t.isFile && t.weight == 1:
			if (t.value != 0) != t.isReversed {
				return 0
			}
		case isFixed:
		case t.isFile && t.value*points <= -254:
			return 0
		case t.isFile:
			total += min(t.value*points, 253)
		case (t.weight > 0) == (t.value == 0):
			total += points
		}
	}
	if r.priority == 255 {
		return 255
	}
	return min(max(total, 1), 254)
}

// A convertedDirector runs the real election with the converted file.
type convertedDirector struct {
	*membership.Core
	trackers []settings.Tracker
}

const modelTick = 250 * time.Millisecond

func startConvertedDirector(t *testing.T, routers []modelRouter, i int) convertedDirector {
	disk := setuptest.FakeDisk{}
	var sources []string
	for j := range routers {
		disk[fmt.Sprint("d", j)] = routers[j].formatFile()
		sources = append(sources, fmt.Sprintf("10.9.0.%d=d%d", j+2, j))
	}
	name := fmt.Sprint("10.9.0.", i+2)
	m := setuptest.NewMachine(disk)
	files, _, err := setuptest.GenerateFiles(t.Context(), m, setuptest.RequestFrom(t, sources...), nil, "/etc/saru")
	must(t, err)
	shares, trackers := setuptest.ParseSaruTOML(t, string(files[configdir.SaruFile]))
	f := setuptest.NewFileForWeights()
	// Every director gets the file that the first one has made.
	shares[0] = shares[0].ApplyOverrides(netip.MustParseAddr(name))
	for _, tracker := range trackers {
		if tracker.Directors.Includes(netip.MustParseAddr(name)) {
			tracker.Directors = nil
			f.Track = append(f.Track, tracker)
		}
	}
	f.Share.PreferredOwners = shares[0].PreferredOwners
	f.Share.Priorities = shares[0].Priorities
	f.Share.Failback = shares[0].Failback
	cfg, err := f.Validate()
	must(t, err)
	core := membership.New(membership.Config{
		Node: name, Incarnation: uint64(i + 1), Host: uint64(i + 1), Cluster: "c", Share: 1, Shape: 1, Buckets: 2, Weight: 100,
		Lease: 6 * modelTick, Interval: modelTick, Arm: 2 * modelTick, Settle: 10 * time.Millisecond,
		Single: true, Preference: cfg.Shares[0].OwnerPreference, Priorities: f.Share.Priorities,
	}, 0)
	core.SetGate(0, true, true)
	return convertedDirector{Core: core, trackers: cfg.Trackers}
}

func (d convertedDirector) applyTrackers(now time.Duration, r *modelRouter) {
	var weights membership.TrackerWeights
	failed, isWithdrawn := 0, false
	for _, t := range d.trackers {
		value := r.trackers[t.Name[1]-'0'].value
		isFailing := (value != 0) != t.Invert
		points, withdraws := t.Weigh(isFailing, value)
		weights.Sum += points
		if withdraws || isFailing && t.Effect != settings.TrackWarn {
			failed++
			isWithdrawn = isWithdrawn || t.Effect != settings.TrackDegrade
		}
	}
	d.SetTrackerWeights(now, weights)
	d.SetTrackerResults(now, failed, isWithdrawn)
}

// performActions stands in for the kernel, and returns the messages to send.
func (d convertedDirector) performActions(now time.Duration) (messages [][]byte) {
	for actions := d.Actions(); len(actions) > 0; actions = d.Actions() {
		var answers []func()
		for _, a := range actions {
			switch a.Kind {
			case membership.Send:
				messages = append(messages, a.Message.Append(nil))
			case membership.Apply:
				answers = append(answers, func() { d.Applied(now, a.Open, a.Rest, true) })
			case membership.Barrier:
				answers = append(answers, func() { d.BarrierDone(now, a.N) })
			}
		}
		for _, answer := range answers {
			answer()
		}
	}
	return messages
}

// runElection returns the owner after ten seconds, or -1.
func runElection(t *testing.T, directors []convertedDirector, now *time.Duration) int {
	for end := *now + 10*time.Second; *now < end; *now += modelTick {
		var network [][]byte
		for _, d := range directors {
			network = append(network, d.performActions(*now)...)
			d.Tick(*now)
			network = append(network, d.performActions(*now)...)
		}
		for ; len(network) > 0; network = network[1:] {
			m, err := membership.Decode(network[0])
			must(t, err)
			for _, d := range directors {
				d.Receive(*now, m)
				network = append(network, d.performActions(*now)...)
			}
		}
	}
	for i, d := range directors {
		if d.OwnsUntil() > *now {
			return i
		}
	}
	return -1
}

// mayKeepalivedChoose reports whether next follows owner. A tie between backups is a race.
func mayKeepalivedChoose(routers []modelRouter, owner, next int) bool {
	best := 0
	if owner >= 0 {
		best = routers[owner].computePriority()
	}
	held := best
	mayClaim := func(r modelRouter) bool { return held == 0 || !r.noPreempt || r.priority == 255 }
	for _, r := range routers {
		if mayClaim(r) {
			best = max(best, r.computePriority())
		}
	}
	switch best {
	case 0:
		return next < 0
	case held:
		return next == owner
	}
	return next >= 0 && mayClaim(routers[next]) && routers[next].computePriority() == best
}

func TestConvertedWeightsChooseTheOwnerOfKeepalived(t *testing.T) {
	seeds := uint64(10)
	if need.LongForm(t) {
		seeds = 200
	}
	for seed := range seeds {
		random := rand.New(rand.NewPCG(seed, 0))
		pick := func(values ...int) int { return values[random.IntN(len(values))] }
		oneIn := func(n int) bool { return random.IntN(n) == 0 }
		routers := make([]modelRouter, pick(2, 2, 3))
		// Three directors without any weight may preempt in ways that only a note describes.
		r := modelRouter{isSynced: oneIn(4), heedsWeights: len(routers) > 2 || oneIn(2)}
		for i := range routers {
			r.priority = pick(5, 90, 100, 100, 110, 120, 250, 255-i)
			r.noPreempt = oneIn(5)
			for j := range r.trackers {
				if i == 0 || oneIn(6) {
					r.trackers[j] = modelTracker{isFile: oneIn(4), isReversed: oneIn(5), weight: pick(0, 1, 10, 20, 200, -5, -10, -10, -20, -130, -253)}
				}
			}
			routers[i] = r
		}
		var directors []convertedDirector
		for i := range routers {
			directors = append(directors, startConvertedDirector(t, routers, i))
			directors[i].applyTrackers(0, &routers[i])
		}
		var now time.Duration
		owner := runElection(t, directors, &now)
		for range 20 {
			i := random.IntN(len(routers))
			if tracker := &routers[i].trackers[random.IntN(3)]; tracker.isFile {
				tracker.value = pick(0, 0, 1, 2, -1, 30)
			} else {
				tracker.value ^= 1
			}
			directors[i].applyTrackers(now, &routers[i])
			next := runElection(t, directors, &now)
			if !mayKeepalivedChoose(routers, owner, next) {
				t.Fatalf("seed %d: the share went from %d to %d with %+v", seed, owner, next, routers)
			}
			owner = next
		}
	}
}

func TestWeightsWithoutAllPrioritiesOrWithoutAnOwner(t *testing.T) {
	format := func(priority string) string {
		return setuptest.FormatInstance("A", "10.9.0.110", "state MASTER", priority, "track_interface {\neth1 weight -80\neth2 weight 5\n}")
	}
	file, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, format("priority 150"))
	if shares, trackers := setuptest.ParseSaruTOML(t, file); fmt.Sprint(shares[0].Priorities, *trackers[0].Weight, *trackers[1].Weight) != "[254 253] -80 -5" {
		t.Error(file)
	}
	service := setuptest.FormatServiceOn("", "", "10.9.0.21")
	file, _ = setuptest.ConvertAllInMode(t, "forward", format("priority 150")+service, format("priority 120")+service)
	if _, trackers := setuptest.ParseSaruTOML(t, file); trackers[0].Effect != settings.TrackDegrade || trackers[1].Effect != settings.TrackWarn {
		t.Error(file)
	}
}

func TestScriptThatStopsKeepalivedMovesWhateverItsWeight(t *testing.T) {
	for _, command := range []string{"/etc/keepalived/stops.sh", "/bin/sh -c 'pidof nginx || monit stop keepalived'"} {
		format := func(priority string) string {
			return "vrrp_script s {\nscript \"" + command + "\"\nweight 2\n}\n" + setuptest.FormatInstance("A", "10.9.0.110", priority, "track_script {\ns\n}")
		}
		if file, _ := setuptest.ConvertAll(t, format("priority 150"), format("priority 100")); !strings.Contains(file, `"degrade"`) {
			t.Error(file)
		}
	}
}

func TestInexactWeightsAreNamed(t *testing.T) {
	const script = "vrrp_script s {\nscript /bin/true\nweight 2\n}\n"
	tracked := script + setuptest.FormatInstance("A", "10.9.0.100", "priority 150\ntrack_script {\ns\n}")
	for want, text := range map[string]string{
		"runs once for each": tracked + setuptest.FormatInstance("B", "10.9.0.101", "track_script {\ns weight 9\n}"),
		"negative number":    "track_file f {\nfile /run/f\nweight -254\n}\n" + setuptest.FormatInstance("A", "10.9.0.100", "track_file {\nf\n}"),
	} {
		if _, remarks := setuptest.ConvertAll(t, text, strings.Replace(text, "150", "120", 1)); !strings.Contains(remarks, want) {
			t.Errorf("want %q in\n%s", want, remarks)
		}
	}
	if _, remarks := setuptest.ConvertAllInMode(t, "forward", tracked, strings.Replace(tracked, "150", "120", 1)); !strings.Contains(remarks, "gets clients even while") {
		t.Error(remarks)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
