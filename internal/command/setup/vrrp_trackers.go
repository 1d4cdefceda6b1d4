package setup

import (
	"cmp"
	"fmt"
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/internal/checkd/loader/keepalived"
	"saru/internal/saru/settings"
)

// hiddenPathPattern matches the paths that PrivateTmp and ProtectHome hide from saru.service.
var hiddenPathPattern = regexp.MustCompile(`^/*(tmp|var/tmp|home|root|run/user)/`)

// convertTrackers adds the trackers to g. links are the interfaces that keepalived watched by
// itself, and in is the instance whose priority the weights changed.
func (c *vrrpConverter) convertTrackers(trackers, links []keepalived.Tracker, in *keepalived.Instance, g *failoverGroup) {
	for _, link := range links {
		// A line in track_interface replaces what keepalived does by itself.
		if !slices.ContainsFunc(trackers, func(t keepalived.Tracker) bool { return t.Kind == link.Kind && t.Name == link.Name }) {
			trackers = append(slices.Clip(trackers), link)
		}
	}
	var weighted []keepalived.Tracker
	for _, t := range trackers {
		keys := new(tomlWriter)
		if !c.writeSubject(keys, &t, g) {
			continue
		}
		if t.IsReversed {
			keys.writeKey("invert", true)
		}
		effect := settings.TrackClose
		if t.Weight != 0 {
			effect = settings.TrackDegrade
		}
		keys.writeKey("effect", effect)
		needsDropIn := t.Kind == keepalived.TrackScript && !worksInSandbox(t.Script.Words, t.Script.User) || hiddenPathPattern.MatchString(t.Path)
		spec := trackerSpec{toTrackerName(t.Name), keys.String(), needsDropIn}
		if !slices.Contains(g.trackers, spec) {
			g.trackers = append(g.trackers, spec)
			if t.Weight != 0 {
				weighted = append(weighted, t)
			}
		}
	}
	for _, t := range weighted {
		c.Remarkf(t.At, "weight %d: a director at which %s fails now hands over to any healthy one; %s", t.Weight, t.Name, c.describeOldEffect(t, in, g.ownRank))
	}
	if len(weighted) > 1 {
		c.Remarkf(weighted[0].At, "weights are not added up: the director with fewer failing trackers wins, whatever their weights")
	}
}

// describeOldEffect says when the weight of a failing tracker made keepalived hand over.
func (c *vrrpConverter) describeOldEffect(t keepalived.Tracker, in *keepalived.Instance, ownRank rank) string {
	// Priorities that the weight makes equal are left out, because the addresses decide between them.
	gap := max(t.Weight, -t.Weight) - 1
	least, most := max(1, in.Priority-gap), min(keepalived.OwnerPriority-1, in.Priority+gap)
	switch {
	case t.IgnoredBecause != "":
		return "keepalived ignored this tracker, because " + t.IgnoredBecause
	case t.Kind == keepalived.TrackScript && c.stopsKeepalived[t.Name]:
		return "keepalived did the same when the script stopped it"
	case in.NoPreempt:
		return "under nopreempt keepalived did not"
	case t.Kind == keepalived.TrackFile:
		return "keepalived did so only if the weight times the file's number outweighed the difference of the priorities"
	case ownRank == rankFirst:
		most = in.Priority
	case ownRank == rankLast:
		least = in.Priority
	}
	if least >= most {
		return fmt.Sprintf("keepalived surely did so only if the other has this tracker too, and the same priority, %d", in.Priority)
	}
	return fmt.Sprintf("keepalived did the same if the other has this tracker too, and its priority is from %d to %d", least, most)
}

// writeSubject writes the keys that say what a tracker watches. It may change the tracker's
// weight, sense and user. It reports false if there is nothing to write.
func (c *vrrpConverter) writeSubject(keys *tomlWriter, t *keepalived.Tracker, g *failoverGroup) bool {
	switch t.Kind {
	case keepalived.TrackScript:
		return c.writeScript(keys, t)
	case keepalived.TrackProcess:
		return c.writeProcess(keys, t)
	case keepalived.TrackFile:
		c.writeFile(keys, t)
	case keepalived.TrackInterface:
		// saru watches a share's own interfaces anyway.
		device := c.realInterface(t.Name)
		if (g.hasAddrOn(device) || len(g.addrs) == 0 && device == g.device) && !t.IsReversed {
			return false
		}
		if strings.ContainsAny(device, "/: \t") || device == "" {
			c.Remarkf(t.At, "track_interface %s is not taken: no interface has such a name", t.Name)
			return false
		}
		// If no director has the interface, the tracker fails on all of them, and none serves.
		if !c.machine.hasInterface(device) {
			c.addTaskf(t.At, "this machine has no interface %s, so its tracker fails; correct the name, or remove the [[track]]", device)
		}
		keys.writeKey("interface", device)
	}
	return true
}

func (c *vrrpConverter) writeScript(keys *tomlWriter, t *keepalived.Tracker) bool {
	command, user, ok := c.convertCheckCommand(t)
	if !ok {
		return false
	}
	t.Script.User = user
	keys.writeKey("command", command)
	keys.writeKey("user", user)
	keys.writeKey("interval", t.Interval.String())
	if t.Timeout != t.Interval {
		keys.writeKey("timeout", t.Timeout.String())
	}
	writeRiseAndFall(keys, t.Rise, t.Fall)
	return true
}

func writeRiseAndFall(keys *tomlWriter, rise, fall int) {
	if rise > 1 {
		keys.writeKey("rise", rise)
	}
	if fall > 1 {
		keys.writeKey("fall", fall)
	}
}

func (c *vrrpConverter) writeProcess(keys *tomlWriter, t *keepalived.Tracker) bool {
	name := t.Process[0]
	if !t.IsFullCommand && (filepath.IsAbs(name) || strings.Contains(name, " -")) {
		c.Remarkf(t.At, "%s is now compared with command lines; keepalived compared it with names, and never found it", t.Name)
		t.Process, t.IsFullCommand = strings.Fields(name), true
	}
	if t.IsFullCommand {
		name = joinWords(t.Process)
	}
	if _, err := settings.SplitCommandLine(name); strings.TrimSpace(t.Process[0]) == "" || t.IsFullCommand && err != nil {
		c.addTaskf(t.At, "track_process %s is not taken: saru cannot match its command line; write a [[track]] for it", t.Name)
		return false
	}
	keys.writeKey("process", name)
	if t.IsFullCommand {
		keys.writeKey("full_command", true)
		keys.writeKey("match", t.Match)
	}
	if t.MinCount != 1 {
		keys.writeKey("min_count", t.MinCount)
	}
	if t.MaxCount != math.MaxInt {
		keys.writeKey("max_count", t.MaxCount)
	}
	// The tracker looks once a second, and the first look starts the delay.
	looks := func(delay time.Duration) int { return 1 + int(math.Ceil(delay.Seconds())) }
	rise, fall := looks(t.ForkDelay), looks(t.TerminateDelay)
	if t.IsReversed {
		rise, fall = fall, rise
	}
	writeRiseAndFall(keys, rise, fall)
	return true
}

// writeFile converts a file whose number keepalived multiplied by the weight and added to the
// priority. saru only tells 0 from other numbers.
func (c *vrrpConverter) writeFile(keys *tomlWriter, t *keepalived.Tracker) {
	// keepalived runs in the root folder.
	path := filepath.Join("/", t.Path)
	keys.writeKey("file", path)
	if t.InitialValue != 0 || t.Overwrites {
		c.addTaskf(t.At, "init_file is not taken: saru never writes %s, and reads a missing file as 0; write %d into it at each boot, as by tmpfiles.d", path, t.InitialValue)
	}
	if t.Weight == 0 {
		return
	}
	if t.IsReversed {
		t.Weight, t.IsReversed = -t.Weight, false
	}
	text, _ := c.machine.Files.ReadFile(path)
	now, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	switch value := cmp.Or(t.InitialValue, now); {
	case t.Weight == -keepalived.MaxWeight:
		t.Weight = 0
	case value*t.Weight > 0:
		t.IsReversed = true
		c.Remarkf(t.At, "%s fails while its file holds 0, because the %d in it raised the priority", t.Name, value)
	case t.Weight > 0:
		c.addTaskf(t.At, "%s fails while its file holds any number but 0; if you write a positive one to attract the addresses, set invert = true", t.Name)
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
