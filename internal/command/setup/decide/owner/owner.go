// Package owner decides which director has a share while all are healthy, and what makes it hand over.
package owner

import (
	"cmp"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/read/vrrp"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

// ChoosePreferredDirectors sets share.prefer, from --prefer or from the old configuration.
func ChoosePreferredDirectors(c spec.Cluster) error {
	if c.IsModeRouted() {
		c.Shares[0].Preferred = c.PreferredDirectors
		return nil
	}
	if !c.IsModeSingle() {
		if len(c.PreferredDirectors) > 0 {
			return config.Invalidf("--prefer: all directors serve in this mode; leave the flag out, or add --mode single")
		}
		return nil
	}
	// The list names only those that come first, so that both files of a pair give the same list.
	var own, others []string
	for _, a := range c.Directors {
		if c.IsOwnAddr(a) {
			own = append(own, a.String())
		} else {
			others = append(others, a.String())
		}
	}
	for _, s := range c.Shares {
		switch {
		case len(c.PreferredDirectors) > 0:
			s.Preferred = c.PreferredDirectors
		case len(others) == 0, c.PrimaryCheck != "":
		case slices.Contains(s.Preferred, thisDirector):
			s.Preferred[slices.Index(s.Preferred, thisDirector)] = own[0]
		case s.OwnRank == spec.RankFirst:
			s.Preferred = own
		case s.OwnRank == spec.RankLast:
			s.Preferred = others
		case len(c.Source.Groups) == 0 && !c.IsTargetLocal():
			c.Remarkf(spec.InSaruFile, "no director has priority; set share.prefer if one should")
		}
	}
	return nil
}

// thisDirector stands in OwnerChoice.preferred until this director's address is known.
const thisDirector = "this director"

// nameDirector names the director of an element of ListOnAllDirectors.
func nameDirector(c spec.Cluster, i int) string {
	if i == 0 {
		return thisDirector
	}
	return c.Source.Partners[i-1].Addr.String()
}

// CompareVRRPPriorities replaces the guessed choice of each group that all directors' files have.
func CompareVRRPPriorities(c spec.Cluster) {
	for _, g := range c.Source.Groups {
		if all := g.ListOnAllDirectors(); all != nil && c.IsModeSingle() && g.Priorities == nil {
			g.OwnerChoice = chooseByPriority(c, all)
		}
	}
}

// chooseByPriority leaves the directors of the lowest priority out of the list, which makes them equal.
func chooseByPriority(c spec.Cluster, all []*spec.Group) (choice spec.OwnerChoice) {
	order := slices.Clone(all)
	slices.SortStableFunc(order, func(a, b *spec.Group) int { return b.Leader.HealthyPriority - a.Leader.HealthyPriority })
	first, last := order[0].Leader, order[len(order)-1].Leader
	choice.NoFailback = !spec.Preempts(first, last)
	choice.FailbackDelay = first.PreemptDelay
	for i, g := range order {
		if g.Leader.HealthyPriority == last.HealthyPriority {
			break
		}
		choice.Preferred = append(choice.Preferred, nameDirector(c, slices.Index(all, g)))
		if spec.Preempts(g.Leader, order[i+1].Leader) == choice.NoFailback || g.Leader.PreemptDelay != first.PreemptDelay {
			c.Remarkf(g.At, "by their priorities, nopreempt or preempt_delay the directors took the addresses back in different ways; share.failback = %t and its delay now hold for all", !choice.NoFailback)
		}
	}
	if last.Priority == vrrp.OwnerPriority {
		c.Remarkf(all[0].At, "all directors have priority 255, so each claimed the addresses at its start; they now stay with a healthy owner")
	}
	return choice
}

// NoteAssumptions says in one remark what the other directors' files would settle.
func NoteAssumptions(c spec.Cluster) {
	others := c.ListOtherDirectors()
	if !c.IsModeSingle() || !c.Source.HasVRRP() || len(c.Source.Partners) > 0 || len(others) == 0 {
		return
	}
	addRemark := c.Remarkf
	var assumed []string
	if len(c.PreferredDirectors) == 0 {
		assumed = append(assumed, describeGuessedOrder(c))
		if slices.ContainsFunc(c.Shares, func(s *spec.Share) bool { return s.OwnRank == spec.RankUnknown && !s.NoFailback }) {
			addRemark = c.Taskf
		}
		if slices.ContainsFunc(c.Shares, mayFailBackOnATie) {
			assumed = append(assumed, "that the priorities differ")
		}
	}
	if slices.ContainsFunc(c.Source.Groups, func(g *spec.Group) bool { return len(g.Weighted) > 0 }) {
		assumed = append(assumed, "that each weight moves the addresses")
	}
	assumed = append(assumed, "that the files agree otherwise")
	addRemark(spec.InFile(c.ConvertFrom), "it is assumed %s; to settle that, add --force %s",
		strings.Join(assumed, ", and "), spec.SuggestFromFlags(others))
}

func mayFailBackOnATie(s *spec.Share) bool {
	return s.OwnRank != spec.RankUnknown && !s.NoFailback && s.Leader.Priority != vrrp.OwnerPriority
}

func describeGuessedOrder(c spec.Cluster) string {
	switch first := c.Shares[0].OwnRank; {
	case slices.ContainsFunc(c.Shares, func(s *spec.Share) bool { return s.OwnRank != first }):
		return "that each share.prefer is guessed right"
	case first == spec.RankFirst:
		return "that this director is preferred"
	case first == spec.RankLast:
		return "that another director is preferred"
	}
	return "that no director is preferred"
}

// AddPrimaryTracker adds the tracker of --primary_check. Two failures in a row take a second, so clients
// soon follow a switchover. The long timeout keeps a busy primary from losing its address.
func AddPrimaryTracker(c spec.Cluster) {
	if c.PrimaryCheck == "" {
		return
	}
	t := spec.Tracker{Name: "primary", IsScript: true}
	t.AddKey("command", c.PrimaryCheck)
	t.AddKey("primary", true)
	t.AddKey("interval", "500ms")
	t.AddKey("timeout", "3s")
	t.AddKey("fall", 2)
	for _, s := range c.Shares {
		s.Trackers = append(s.Trackers, t)
	}
}

func RemarkOnResources(c spec.Cluster) {
	for _, g := range c.Source.Groups {
		if len(g.Resources) > 0 {
			c.Remarkf(spec.InSaruFile, "a resource's script is killed after %s, while heartbeat had no limit; if one may need longer, raise share.notify.timeout", spec.ResourceTimeout)
		}
		if spec.MustNotRunTwice(g.Resources) {
			c.Taskf(g.At, "the resources are a comment in %s, so that they never run twice; when heartbeat has stopped on all directors, remove the # and reload saru", configdir.SaruFile)
		}
	}
}

// ConvertWeights completes the trackers and the priorities of the groups that have weights. In mode
// single and with all directors' files they stay weights, and saru adds them up as keepalived did.
// Otherwise the nearest effect replaces them.
func ConvertWeights(c spec.Cluster, m *machine.Machine) {
	for _, g := range c.Source.Groups {
		known := slices.DeleteFunc(append([]*spec.Group{g}, g.Counterparts...), func(o *spec.Group) bool { return o == nil })
		for _, o := range known {
			for i := range o.Weighted {
				o.Weighted[i].FileNumber = readFileNumber(m, &o.Weighted[i].Tracker)
			}
		}
		hasAllFiles := g.ListOnAllDirectors() != nil
		switch {
		case !slices.ContainsFunc(known, func(o *spec.Group) bool { return len(o.Weighted) > 0 }):
		case !c.IsModeSingle():
			replaceWeights(c, known, hasAllFiles)
		case hasAllFiles:
			keepWeights(c, known)
		default:
			for _, o := range known {
				guessWeights(c, o)
			}
		}
	}
}

// keepWeights gives each director its priority, its weights and its own way to preempt.
func keepWeights(c spec.Cluster, all []*spec.Group) {
	order := sortByHealthyPriority(all)
	last := order[len(order)-1]
	for len(order) > 0 && order[len(order)-1].BasePriority == last.BasePriority {
		order = order[:len(order)-1]
	}
	for _, g := range all {
		g.OwnerChoice = spec.OwnerChoice{NoFailback: g.Leader.NoPreempt, FailbackDelay: g.Leader.PreemptDelay}
		for _, o := range order {
			g.Preferred = append(g.Preferred, nameDirector(c, slices.Index(all, o)))
			g.Priorities = append(g.Priorities, o.BasePriority)
		}
		g.Priorities = append(g.Priorities, last.BasePriority)
		setPriorityArgument(c, g)
		for _, t := range g.Weighted {
			writeWeight(c, g, t)
		}
	}
}

// setPriorityArgument gives the general script the priority to which saru adds the weights.
// Several such scripts share one command, in which their priorities are fixed.
func setPriorityArgument(c spec.Cluster, g *spec.Group) {
	isGeneral := func(s spec.RoleScript) bool { return s.Keyword == "notify" }
	switch i := slices.IndexFunc(g.Scripts, isGeneral); {
	case i < 0:
	case slices.ContainsFunc(g.Scripts[i+1:], isGeneral):
		c.Remarkf(g.Scripts[i].At, "the priority, keepalived's fourth argument, no longer changes while a tracker fails")
	case !g.Scripts[i].IsSyncGroup:
		g.Scripts[i].Priority += g.BasePriority - g.Leader.HealthyPriority
		g.Scripts[i].Priority = max(g.Scripts[i].Priority, 1)
	}
}

func sortByHealthyPriority(all []*spec.Group) []*spec.Group {
	return slices.SortedStableFunc(slices.Values(all), func(a, b *spec.Group) int { return sumPriority(b) - sumPriority(a) })
}

// sumPriority returns the priority while all trackers pass.
func sumPriority(g *spec.Group) int {
	sum := g.BasePriority
	for _, t := range g.Weighted {
		if t.Kind != vrrp.TrackFile {
			sum += max(t.Weight, 0)
		}
	}
	return sum
}

// guessWeights assumes that each weight was meant to move the addresses. Weights of one size then
// need no arithmetic, unless one fails on each standby. Others count down from the top, which gives
// the same result from each file.
func guessWeights(c spec.Cluster, g *spec.Group) {
	const leastWeight = 2
	needsSums := slices.ContainsFunc(g.Weighted, func(t spec.WeightedTracker) bool { return t.Size() != g.Weighted[0].Size() || t.AsksForPrimary })
	for _, t := range g.Weighted {
		if needsSums && !g.NoFailback && t.Kind != vrrp.TrackFile {
			g.Priorities = spec.GuessedPriorities
			t.Weight = -max(t.Size(), leastWeight)
			writeWeight(c, g, t)
		} else {
			writeEffect(c, g, t, settings.TrackDegrade)
		}
	}
}

// replaceWeights is for the modes in which all directors serve, and so have no priorities.
func replaceWeights(c spec.Cluster, all []*spec.Group, hasAllFiles bool) {
	order := sortByHealthyPriority(all)
	for _, g := range all {
		for _, t := range g.Weighted {
			effect := settings.TrackDegrade
			if !hasAllFiles {
				c.Remarkf(t.At, "a director at which a tracker fails now hands over to any healthy one, whatever the weight")
			} else if t.Kind != vrrp.TrackFile && (order[1].Leader.NoPreempt || t.Size() <= sumPriority(order[0])-sumPriority(order[1])) {
				effect = settings.TrackWarn
				c.Remarkf(t.At, "%s never moved the addresses, so it only warns; the former standby now gets clients even while it fails there, unless you remove its effect", t.Name)
			}
			writeEffect(c, g, t, effect)
		}
		if hasAllFiles && len(g.Weighted) > 1 {
			c.Remarkf(g.Weighted[0].At, "weights are added up only with --mode single; now those that moved the addresses by themselves count alike, and the others only warn")
		}
	}
}

func writeWeight(c spec.Cluster, g *spec.Group, t spec.WeightedTracker) {
	tracker := &g.Trackers[t.Index]
	if t.IsReversed {
		tracker.AddKey("invert", true)
	}
	tracker.AddKey("weight", t.Weight)
	if t.AsksForPrimary {
		tracker.AddKey("owner_only", true)
		c.Remarkf(t.At, "%s seems to pass only at the primary database, so its failure on a standby is no fault; if it passes there, remove its owner_only", t.Name)
	}
}

// writeEffect replaces a weight. Without one, saru only tells 0 from a file's other numbers.
func writeEffect(c spec.Cluster, g *spec.Group, t spec.WeightedTracker, effect string) {
	switch {
	case t.Kind != vrrp.TrackFile:
	case t.FileNumber*t.Weight > 0:
		t.IsReversed = true
		c.Remarkf(t.At, "%s fails while its file holds 0, because the %d in it raised the priority", t.Name, t.FileNumber)
	case t.Weight > 0:
		c.Taskf(t.At, "%s fails while its file holds any number but 0; if you write a positive one to attract the addresses, set invert = true", t.Name)
	}
	g.Trackers[t.Index].AddEffect(t.IsReversed, effect)
}

// readFileNumber returns the number with which a tracked file starts, or else its present one.
func readFileNumber(m *machine.Machine, t *vrrp.Tracker) int {
	if t.Kind != vrrp.TrackFile {
		return 0
	}
	// A file that is missing or holds no number counts as 0.
	text, _ := m.Files.ReadFile(filepath.Join("/", t.Path))
	now, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return cmp.Or(t.InitialValue, now)
}
