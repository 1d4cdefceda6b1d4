package keepalived

import (
	"cmp"
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"saru/internal/base/lists"
	"saru/internal/command/setup/read/vrrp"
	"saru/internal/command/setup/script"
	"saru/internal/command/setup/spec"
	"saru/internal/saru/settings"
)

// noteOnStoppedServers is fixed, because only the operator knows what a script does.
const noteOnStoppedServers = "if a notify script stops on a standby what a tracker watches, saru reports that standby, and may not fail back to it; " +
	`give such a [[track]] owner_only = true, and effect = "warn" unless it has a weight`

// convertTrackers adds the trackers to g. links are the interfaces that keepalived watched by
// itself. ConvertWeights completes those with a weight.
func (c *converter) convertTrackers(from *vrrp.Group, links []vrrp.Tracker, g *spec.Group) {
	trackers := from.Trackers
	for _, link := range links {
		// A line in track_interface replaces what keepalived does by itself.
		if !slices.ContainsFunc(trackers, func(t vrrp.Tracker) bool { return t.Kind == link.Kind && t.Name == link.Name }) {
			trackers = append(slices.Clip(trackers), link)
		}
	}
	g.BasePriority = g.Leader.Priority
	// instanceCounts says for how many instances each tracker has a weight.
	instanceCounts := map[[2]string]int{}
	for _, t := range trackers {
		id := [2]string{string(t.Kind), t.Name}
		isRepeated := t.Weight != 0 && instanceCounts[id] > 0
		if t.IgnoredBecause != "" && !isRepeated {
			c.Remarkf(t.At, "%s is not taken: keepalived ignored a tracker with a weight too, because %s", t.Name, t.IgnoredBecause)
			continue
		}
		if t.Weight != 0 {
			instanceCounts[id]++
		}
		if !isRepeated {
			c.convertTracker(t, from, g)
		}
	}
	for _, t := range g.Weighted {
		hasOtherWeight := slices.ContainsFunc(trackers, func(o vrrp.Tracker) bool {
			return o.Kind == t.Kind && o.Name == t.Name && max(o.Weight, -o.Weight) != t.Size()
		})
		if !t.IsOfSyncGroup && (hasOtherWeight || instanceCounts[[2]string{string(t.Kind), t.Name}] < len(from.Instances)) {
			c.Remarkf(t.At, "this weight of %s now counts for all of %s; keepalived moved the group only if each instance lost", t.Name, g.Name)
		}
	}
	watchesServer := func(t spec.WeightedTracker) bool {
		return t.Kind == vrrp.TrackScript || t.Kind == vrrp.TrackProcess
	}
	runsOnStandby := func(s spec.RoleScript) bool { return s.Keyword == "notify" || s.Keyword == "notify_backup" }
	if i := slices.IndexFunc(g.Weighted, watchesServer); i >= 0 && slices.ContainsFunc(g.Scripts, runsOnStandby) {
		c.Remarkf(g.Weighted[i].At, noteOnStoppedServers)
	}
	if len(g.Weighted) > 0 && slices.ContainsFunc(from.Instances, func(in *vrrp.Instance) bool { return in.Priority != g.Leader.Priority }) {
		c.Remarkf(g.At, "the weights now change only the priority of %s; keepalived compared those of all instances of the group", g.Leader.Name)
	}
}

func (c *converter) convertTracker(t vrrp.Tracker, from *vrrp.Group, g *spec.Group) {
	tracker := spec.Tracker{Name: toTrackerName(t.Name), IsScript: t.Kind == vrrp.TrackScript}
	if !c.writeSubject(&tracker, &t, g) {
		if t.Kind == vrrp.TrackInterface {
			addToBasePriority(g, &t)
		}
		return
	}
	tracker.NeedsDropIn = tracker.IsScript && !c.CheckWorksInSandbox(t.Script.Words) || script.IsHiddenBySandbox(t.Path)
	stopsKeepalived := tracker.IsScript && c.isStoppingScript(&t)
	asksForPrimary := tracker.IsScript && !t.IsReversed && c.AsksForPrimary(t.Script.Words)
	if stopsKeepalived {
		c.remarkOnLostStop(&t, from.Notifications)
	}
	switch {
	case t.Weight == 0 && tracker.IsScript && c.MayNeverHaveRun(t.Script) && !asksForPrimary:
		// It may fail on all directors. Only a replica is worse than no owner.
		tracker.AddEffect(t.IsReversed, settings.TrackDegrade)
		c.Remarkf(t.At, `if %s fails on all directors, they keep serving; once you have seen it work, set effect = "close"`, t.Name)
	case t.Weight == 0:
		tracker.AddEffect(t.IsReversed, settings.TrackClose)
		if asksForPrimary {
			c.NoteCheckOfRole(t.At, t.Name, t.Script.Words)
		}
	case stopsKeepalived:
		// The stop moved the addresses, whatever the weight.
		tracker.AddEffect(t.IsReversed, settings.TrackDegrade)
		addToBasePriority(g, &t)
	default:
		// keepalived's "reverse" keeps the condition and turns the sign. saru's "invert" does the opposite.
		if t.IsReversed {
			t.Weight = -t.Weight
		}
		g.Weighted = append(g.Weighted, spec.WeightedTracker{Tracker: t, Index: len(g.Trackers), AsksForPrimary: asksForPrimary})
		g.Trackers = append(g.Trackers, tracker)
		return
	}
	g.Trackers = lists.AppendUnique(g.Trackers, tracker)
}

// minStoppingScriptTimeout leaves a script time to repair its server before it gives up. Under
// keepalived a timeout only cost the weight, but here it counts like the stop.
const minStoppingScriptTimeout = 30 * time.Second

var stopWordPattern = regexp.MustCompile(`\b(stop|quit|kill|killall|pkill|rm|umount)\b`)

// isStoppingScript reports whether a check script may stop keepalived. It also
// finds the stops that a task asks the operator to replace by a failure.
func (c *converter) isStoppingScript(t *vrrp.Tracker) bool {
	return c.stopsKeepalived[t.Name] || slices.ContainsFunc(c.ListStatements(t.Script.Words), func(s string) bool {
		return script.UsesKeepalived(s) && stopWordPattern.MatchString(s)
	})
}

// addToBasePriority counts the weight of a tracker that passes on each fit director.
func addToBasePriority(g *spec.Group, t *vrrp.Tracker) {
	if g.BasePriority != vrrp.OwnerPriority {
		g.BasePriority = min(max(g.BasePriority+t.WeightWhilePassing(), 1), vrrp.OwnerPriority-1)
	}
}

// discountWeight takes back the weight of a script that keepalived refused to run.
func (c *converter) discountWeight(t *vrrp.Tracker, g *spec.Group) {
	if len(g.Instances) > 1 {
		return
	}
	g.Leader.AddWeight(-t.WeightWhilePassing())
	for i := range g.Scripts {
		if !g.Scripts[i].IsSyncGroup {
			g.Scripts[i].Priority = g.Leader.HealthyPriority
		}
	}
}

// writeSubject writes the keys that say what a tracker watches. It may change the tracker's
// weight, sense and user. It reports false if there is nothing to write.
func (c *converter) writeSubject(tracker *spec.Tracker, t *vrrp.Tracker, g *spec.Group) bool {
	switch t.Kind {
	case vrrp.TrackScript:
		return c.writeScript(tracker, t, g)
	case vrrp.TrackProcess:
		return c.writeProcess(tracker, t)
	case vrrp.TrackFile:
		c.writeFile(tracker, t)
	case vrrp.TrackInterface:
		// saru watches a share's own interfaces anyway.
		device := c.realInterface(t.Name)
		if (g.HasAddrOn(device) || len(g.Addrs) == 0 && device == g.Device) && !t.IsReversed {
			return false
		}
		if strings.ContainsAny(device, "/: \t") || device == "" {
			c.Remarkf(t.At, "track_interface %s is not taken: no interface has such a name", t.Name)
			return false
		}
		// If no director has the interface, the tracker fails on all of them, and none serves.
		if !c.Machine.HasInterface(device) {
			c.Taskf(t.At, "this machine has no interface %s, so its tracker fails; correct the name, or remove the [[track]]", device)
		}
		tracker.AddKey("interface", device)
	}
	return true
}

func (c *converter) writeScript(tracker *spec.Tracker, t *vrrp.Tracker, g *spec.Group) bool {
	user, ok := c.findScriptUser(t.Script, "vrrp_script "+t.Name)
	if !ok {
		c.discountWeight(t, g)
		return false
	}
	if !c.CheckStart(t.Script, "vrrp_script "+t.Name, true) {
		addToBasePriority(g, t)
		return false
	}
	t.Script.User = user
	if name := c.FindTestedProcess(t.Script.Words); name != "" {
		tracker.AddKey("process", name)
	} else {
		tracker.AddKey("command", c.convertCheckCommand(t))
		tracker.AddKey("user", user)
	}
	tracker.AddKey("interval", t.Interval.String())
	if t.Weight != 0 && c.isStoppingScript(t) {
		t.Timeout = max(t.Timeout, minStoppingScriptTimeout)
	}
	if t.Timeout != t.Interval {
		tracker.AddKey("timeout", t.Timeout.String())
	}
	writeRiseAndFall(tracker, t.Rise, t.Fall)
	return true
}

func writeRiseAndFall(tracker *spec.Tracker, rise, fall int) {
	if rise > 1 {
		tracker.AddKey("rise", rise)
	}
	if fall > 1 {
		tracker.AddKey("fall", fall)
	}
}

func (c *converter) writeProcess(tracker *spec.Tracker, t *vrrp.Tracker) bool {
	name := t.Process[0]
	if !t.IsFullCommand && (filepath.IsAbs(name) || strings.Contains(name, " -")) {
		c.Remarkf(t.At, "%s is now compared with command lines; keepalived compared it with names, and never found it", t.Name)
		t.Process, t.IsFullCommand = strings.Fields(name), true
	}
	if t.IsFullCommand {
		name = script.JoinWords(t.Process)
	}
	if _, err := settings.SplitCommandLine(name); strings.TrimSpace(t.Process[0]) == "" || t.IsFullCommand && err != nil {
		c.Taskf(t.At, "track_process %s is not taken: saru cannot match its command line; write a [[track]] for it", t.Name)
		return false
	}
	tracker.AddKey("process", name)
	if t.IsFullCommand {
		tracker.AddKey("full_command", true)
		tracker.AddKey("match", t.Match)
	}
	if t.MinCount != 1 {
		tracker.AddKey("min_count", t.MinCount)
	}
	if t.MaxCount != math.MaxInt {
		tracker.AddKey("max_count", t.MaxCount)
	}
	// The tracker looks once a second, and the first look starts the delay.
	looks := func(delay time.Duration) int { return 1 + int(math.Ceil(delay.Seconds())) }
	rise, fall := looks(t.ForkDelay), looks(t.TerminateDelay)
	if t.IsReversed {
		rise, fall = fall, rise
	}
	writeRiseAndFall(tracker, rise, fall)
	return true
}

// writeFile converts a file whose number keepalived multiplied by the weight and added to the
// priority.
func (c *converter) writeFile(tracker *spec.Tracker, t *vrrp.Tracker) {
	// keepalived runs in the root folder.
	path := filepath.Join("/", t.Path)
	tracker.AddKey("file", path)
	if t.InitialValue != 0 || t.Overwrites {
		c.Taskf(t.At, "init_file is not taken: saru never writes %s, and reads a missing file as 0; write %d into it at each boot, as by tmpfiles.d", path, t.InitialValue)
	}
	if t.Weight == 0 {
		return
	}
	if t.IsReversed {
		t.Weight, t.IsReversed = -t.Weight, false
	}
	if t.Weight == -vrrp.MaxWeight {
		t.Weight = 0
		c.Remarkf(t.At, "%s now fails at a negative number too, which raised the priority", t.Name)
	}
}

// toTrackerName returns a name that saru accepts, with room for a number after it.
func toTrackerName(name string) string {
	name = strings.Map(func(c rune) rune {
		if c <= ' ' || c > '~' {
			return '_'
		}
		return c
	}, name)
	return cmp.Or(name[:min(len(name), settings.MaxTrackerName-4)], "tracker")
}
