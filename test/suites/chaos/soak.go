package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// soakEpisodeInterval is the time between the beginnings of a soak's episodes.
	soakEpisodeInterval = time.Minute
	// soakWarmUp is when a soak measures the usage that it must end with. By then the table of
	// connections has its steady size.
	soakWarmUp = 10 * time.Minute
	// soakProgressInterval is how often the usage is measured in between, to show when it grew.
	soakProgressInterval = 10 * time.Minute
	// soakRereadings is how often a last measurement that shows growth is repeated, soakRereadInterval
	// apart. Together they outlast the minute for which the daemons keep an idle connection.
	soakRereadings     = 3
	soakRereadInterval = 30 * time.Second
)

// NewSoak returns a plan that lasts for duration, with an episode and a quiet step for each minute.
// Its three directors run all daemons. Those of d1 never end, so whatever they leak adds up.
func NewSoak(seed uint64, duration time.Duration) Plan {
	r := rand.New(rand.NewPCG(seed, uint64(len("soak"))))
	p := Plan{Seed: seed, Config: Config{Variant: Guest, Mode: "forward", Forwarding: "dr"}, SoakDuration: duration}
	if seed >= FirstSpreadSeed {
		p.Config = chooseSpreadConfig(r, Guest, seed)
	} else if seed >= FirstRoutedSeed {
		p.Config = chooseRoutedConfig(r, Guest)
	}
	p.Hosts = chooseHosts(p.Config, seed)
	for range (duration + soakEpisodeInterval - 1) / soakEpisodeInterval {
		p.Steps = append(p.Steps, chooseWatchTimes(r, chooseSoakEpisode(r, p.Config))...)
		p.Steps = append(p.Steps, Step{Kind: quiet, Watch: quiet.info().minWatch})
	}
	return p
}

// chooseSoakEpisode returns any episode that leaves the daemons of d1 running, and the addresses
// as they were.
func chooseSoakEpisode(r *rand.Rand, c Config) []Step {
	choosers := []func(*rand.Rand, Config) []Step{chooseEpisode, chooseEpisode, chooseEpisode, chooseLastEpisode}
	if isOnLAN(c) {
		choosers = append(choosers, chooseTroubleEpisode)
	}
	for {
		steps := choose(r, choosers...)(r, c)
		if !slices.ContainsFunc(steps, func(s Step) bool { return s.Kind == finishedAddressChange || s.endsProcess() && s.Target == 0 }) {
			return steps
		}
	}
}

// endsProcess reports whether the step ends a process of any daemon, if only to restart it.
func (s Step) endsProcess() bool {
	return slices.Contains([]Kind{restart, crash, stop, kill, powerCut, editedShare, otherKey}, s.Kind)
}

// A soak is the state of a run whose plan has a SoakDuration.
type soak struct {
	reader *usageReader
	// began is when the first step began, and episodes counts those that have ended.
	began    time.Duration
	episodes int
	// measurements begins with the one after the warm-up.
	measurements []measurement
}

// timeUntilNextEpisode is negative while long episodes have put the soak behind its schedule.
func (s *soak) timeUntilNextEpisode(now time.Duration) time.Duration {
	return s.began + time.Duration(s.episodes+1)*soakEpisodeInterval - now
}

// finishSoakEpisode runs after each quiet step. It measures the usage when that is due, and judges
// it when the soak is over.
func (r *run) finishSoakEpisode(ctx context.Context, isLastStep bool) (isOver bool, v *violation, err error) {
	s := r.soak
	s.episodes++
	for _, c := range r.clients {
		c.forgetFlowsBefore(r.episodeBegan)
	}
	elapsed := r.clock() - s.began
	isOver = isLastStep || elapsed >= r.plan.SoakDuration
	dueAt := soakWarmUp + time.Duration(len(s.measurements))*soakProgressInterval
	if elapsed < dueAt && !isOver {
		return false, nil, nil
	}
	read := func() (usage, error) { return s.reader.readLeast(ctx, r.site.directors) }
	used, err := read()
	if err == nil && isOver && len(s.measurements) > 0 {
		err = rereadGrown(s.measurements[0].usage, used, read)
	}
	if err != nil {
		return true, nil, fmt.Errorf("measure the usage: %w", err)
	}
	s.measurements = append(s.measurements, measurement{at: elapsed, usage: used})
	fmt.Fprint(r.progress, tabulateUsage(s.measurements))
	if !isOver {
		return false, nil, nil
	}
	if len(s.measurements) == 1 {
		return true, nil, fmt.Errorf("a soak of %v has nothing to compare; its warm-up takes %v", r.plan.SoakDuration, soakWarmUp)
	}
	if growth := describeGrowth(s.measurements[0].usage, used); growth != "" {
		return true, violationf(checkUsage, "%s", growth), nil
	}
	return true, nil, nil
}

// rereadGrown lowers last to further readings while it shows growth. What the last episode has
// left behind for a while then goes, and a leak stays.
func rereadGrown(first, last usage, read func() (usage, error)) error {
	for i := 0; i < soakRereadings && describeGrowth(first, last) != ""; i++ {
		time.Sleep(soakRereadInterval)
		reading, err := read()
		if err != nil {
			return err
		}
		last.keepLeast(reading)
	}
	return nil
}
