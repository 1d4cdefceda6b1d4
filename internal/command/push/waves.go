package push

import "slices"

// A strategy says in which waves the running directors change.
type strategy int

const (
	// oneByOne is for settings in which directors may differ.
	oneByOne strategy = iota
	// firstThenRest is for settings that must be equal. The verdict is bad while they differ, so only the
	// first director's trackers and checks are judged before the rest follows.
	firstThenRest
	// allAtOnce is for a change of the virtual services. A new service fails on the directors that lack it,
	// and those of releases up to 0.5.0 give their clients away.
	allAtOnce
)

// independentKeys lists what in saru.toml concerns no other director.
var independentKeys = []string{
	"track", "notify", "control", "timing", "cluster.weight", "cluster.ping",
	"share.notify", "share.probe", "share.route", "share.routes", "share.rules", "share.failback_delay",
}

// serviceKeys lists what in checkd.toml decides which services exist, and how their clients are divided.
var serviceKeys = []string{"ldirectord", "service.listen", "service.mark", "service.ipv6", "service.protocol", "service.persistent", "service.netmask"}

func chooseStrategy(all []difference) strategy {
	var mustBeEqual, changesServices, changesTrackers bool
	for _, d := range all {
		mustBeEqual = mustBeEqual || d.file != "saru.toml" || !d.concerns(independentKeys...)
		changesServices = changesServices || d.concerns(serviceKeys...)
		changesTrackers = changesTrackers || d.concerns("track")
	}
	switch {
	case !mustBeEqual:
		return oneByOne
	case changesServices && !changesTrackers:
		// With a wrong tracker on all directors nobody would serve, which is worse than a move of clients.
		return allAtOnce
	}
	return firstThenRest
}

// planWaves divides the directors that run, of which the source is the first. There is at least one wave.
func planWaves(s strategy, running []*director) [][]*director {
	if s == allAtOnce || len(running) < 2 {
		return [][]*director{running}
	}
	var idle, serving, unjudged []*director
	for _, d := range running {
		// The source's checkd would follow any other that reloads, because its file is edited already.
		leadsCheckd := d.isLocal && slices.ContainsFunc(d.differences, func(d difference) bool { return d.file == "checkd.toml" })
		switch {
		case !d.canBeJudged():
			unjudged = append(unjudged, d)
		case leadsCheckd || !d.before.HasClients:
			idle = append(idle, d)
		default:
			serving = append(serving, d)
		}
	}
	// A mistake costs least on a director without clients.
	ordered := slices.Concat(idle, serving, unjudged)
	if s == firstThenRest {
		return [][]*director{ordered[:1], ordered[1:]}
	}
	return slices.Collect(slices.Chunk(ordered, 1))
}
