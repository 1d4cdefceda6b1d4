package track

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

// A Set holds all trackers of a process. It is safe for concurrent use.
type Set struct {
	log *slog.Logger
	// newCheck returns the check of a tracker. Tests replace it.
	newCheck func(*settings.Tracker) check
	// updateRequests wakes Run when trackers may have to be started.
	updateRequests chan struct{}

	mu        sync.Mutex
	isStarted bool
	trackers  []*tracker
	shares    []*settings.Share
	// fileWeightsID is the result of hashWeights.
	fileWeightsID uint32
	// isOwned says by share id whether this director is the owner.
	isOwned map[int]bool
	// suspectsOfPeers has the lists of SetSuspectsOfPeers, by share id.
	suspectsOfPeers map[int][][]string
	// changed is closed and replaced whenever the faults, the suspects or the weights change, and at
	// each result for the primary.
	changed chan struct{}
}

// A tracker is one entry of a Set. Set.mu guards its fields, but for config, which never changes.
type tracker struct {
	config settings.Tracker
	state  state
	// isInEffect says by share id whether the present failure has had its effect.
	isInEffect map[int]bool
	// stop is nil until the tracker runs.
	stop      context.CancelFunc
	isRemoved bool
}

// NewSet returns a set of pending trackers. They run once Run and Start have been called.
func NewSet(log *slog.Logger, c *settings.Config) *Set {
	checks := &checker{sandbox: sync.OnceValue(detectSandbox)}
	s := &Set{log: log, isOwned: map[int]bool{}, newCheck: checks.newCheck, updateRequests: make(chan struct{}, 1), changed: make(chan struct{})}
	s.suspectsOfPeers = map[int][][]string{}
	s.Configure(c)
	return s
}

// Start lets the checks begin. It may be called again.
func (s *Set) Start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isStarted = true
	task.Wake(s.updateRequests)
}

// Configure replaces the trackers. A changed tracker keeps the state of the one with its name, so
// that an edit does not make a failing director fit. The results of an ordinary tracker say nothing about
// the primary, so a change of that key begins anew.
func (s *Set) Configure(c *settings.Config) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fileWeightsID = hashWeights(c.File.Track)
	var next []*tracker
	for _, config := range c.Trackers {
		t := &tracker{config: config, isInEffect: map[int]bool{}}
		if i := slices.IndexFunc(s.trackers, func(o *tracker) bool { return o.config.Name == config.Name }); i >= 0 {
			if old := s.trackers[i]; reflect.DeepEqual(old.config, config) {
				t = old
			} else if old.config.IsPrimary == config.IsPrimary {
				t.state = old.state
				t.isInEffect = old.isInEffect
				t.state.isLastCurrent = false
			}
		}
		next = append(next, t)
	}
	for _, t := range s.trackers {
		t.isRemoved = !slices.Contains(next, t)
		if t.isRemoved && t.stop != nil {
			t.stop()
		}
	}
	s.trackers = next
	s.shares = c.Shares
	s.announceChangeLocked()
	task.Wake(s.updateRequests)
}

// Run runs the trackers until ctx ends. Their last states stay.
func (s *Set) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.updateRequests:
		}
		s.mu.Lock()
		for _, t := range s.trackers {
			if s.isStarted && t.stop == nil {
				ctx, stop := context.WithCancel(ctx)
				t.stop = stop
				check := s.newCheck(&t.config)
				if t.config.IsPrimary {
					check = s.watchDatabase(&t.config, check)
				}
				running.Go(func() { repeatCheck(ctx, &t.config, check, func(r result) { s.record(t, r) }) })
			}
		}
		s.mu.Unlock()
	}
}

func (s *Set) record(t *tracker, r result) {
	s.mu.Lock()
	before := t.state
	wasSuspect := t.isSuspect()
	changed := !t.isRemoved && t.state.record(time.Now(), &t.config, r)
	isIdle := s.isIdleLocked(t)
	hasOtherFaults := !slices.Equal(before.faults(&t.config), t.state.faults(&t.config))
	if hasOtherFaults || before.number != t.state.number || wasSuspect != t.isSuspect() || t.config.IsPrimary {
		s.announceChangeLocked()
	}
	s.mu.Unlock()
	switch {
	case changed && r.passed:
		s.log.Info("a tracker passes", "tracker", t.config.Name, "result", r.detail)
	case changed && isIdle:
		s.log.Info("a tracker is idle on this director", "tracker", t.config.Name, "result", r.detail)
	case changed:
		s.log.Warn("a tracker fails", "tracker", t.config.Name, "result", fault.Fault{Message: r.detail, Remedy: r.remedy}.Text())
	}
	if r.obstacle.cause != "" && r.obstacle != before.last.obstacle {
		s.log.Warn("a tracker "+r.obstacle.cause, "tracker", t.config.Name, "remedy", r.obstacle.remedy)
	}
}

func (s *Set) announceChangeLocked() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// SetOwned records whether this director owns a share.
func (s *Set) SetOwned(share int, isOwned bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isOwned[share] = isOwned
}

// DependsOnOwner reports whether a change of the owner could matter to a tracker.
func (s *Set) DependsOnOwner() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.trackers, func(t *tracker) bool { return t.config.IsOwnerOnly || t.config.IsPrimary })
}

// failsOnlyForOwner reports whether the tracker fails in a way that is no fault on a standby.
func (t *tracker) failsOnlyForOwner() bool {
	_, withdraws := t.state.weigh(&t.config)
	return t.config.IsOwnerOnly && t.state.phase == phaseFailing && !withdraws && !t.state.last.isRefused
}

// showsRoleLocked reports whether a tracker only withholds its positive weight from one host of a database
// pair. Those hosts differ by design, so such a weight says which role an address prefers. An owner without
// any of its weights is reported, since no director then has the preferred role.
func (s *Set) showsRoleLocked(t *tracker, share int) bool {
	isPreference := func(o *tracker) bool {
		return o.config.Weight > 0 && o.config.Kind == settings.TrackCommand && o.config.Concerns(share)
	}
	hasAnswered := t.state.phase == phaseFailing && !t.state.lastFailure.isInconclusive
	if !isPreference(t) || !hasAnswered || !slices.ContainsFunc(s.trackers, func(o *tracker) bool { return o.config.IsPrimary }) {
		return false
	}
	return !s.isOwned[share] || slices.ContainsFunc(s.trackers, func(o *tracker) bool { return isPreference(o) && o.state.phase == phasePassing })
}

func (s *Set) isIdleLocked(t *tracker) bool {
	if t.config.IsPrimary {
		return t.state.showsStandby(&t.config)
	}
	for share, isOwned := range s.isOwned {
		if isOwned && t.config.Concerns(share) && !s.showsRoleLocked(t, share) {
			return false
		}
	}
	// A share that a reload has added does not run before the next start, and its trackers do.
	if slices.ContainsFunc(s.shares, func(share *settings.Share) bool { return s.showsRoleLocked(t, share.ID) }) {
		return true
	}
	// A former owner's server has stopped, however long the tracker takes to fall.
	isFalling := t.state.phase != phaseFailing && t.state.contraryResults > 0
	if isFalling {
		return t.config.IsOwnerOnly
	}
	return t.failsOnlyForOwner()
}

// Faults returns the faults of a share's trackers, and a channel that is closed when they may have
// changed.
func (s *Set) Faults(share int) (all []fault.Fault, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var asConfigured []fault.Fault
	for _, t := range s.trackers {
		isIdle := !s.isOwned[share] && t.failsOnlyForOwner() || s.showsRoleLocked(t, share)
		if t.config.Concerns(share) && !isIdle {
			config := t.config
			asConfigured = append(asConfigured, t.state.faults(&config)...)
			config.Effect = t.decideEffect(share, s.suspectsOfPeers)
			all = append(all, t.state.faults(&config)...)
		}
	}
	if slices.ContainsFunc(all, fault.Fault.Degrades) {
		// The directors compare their numbers of failures then, and the others may count a shared one.
		return asConfigured, s.changed
	}
	return all, s.changed
}

// Status returns the state of each tracker, in the order of the configuration.
func (s *Set) Status() (all []api.TrackerStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.trackers {
		st := t.state.status(&t.config)
		if s.isIdleLocked(t) {
			st.State = api.TrackerIdle
		}
		all = append(all, st)
	}
	return all
}
