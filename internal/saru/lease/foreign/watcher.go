package foreign

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

const (
	// startSurveyPause is the pause between two surveys of a director that may be kept out, and
	// surveyPause that of all others.
	startSurveyPause = 250 * time.Millisecond
	surveyPause      = 2 * time.Second
)

// A View is what the engine knows of the other nodes.
type View struct {
	// CanBeHeld means that this director has not yet joined, and has had no verified peer.
	CanBeHeld bool
	// HearsPeer means that heartbeats for this share arrive.
	HearsPeer bool
	// Members has the addresses of the peers that take part in the cluster.
	Members []netip.Addr
	// OtherShares has the sources of authentic heartbeats for another cluster or share.
	OtherShares []netip.Addr
	// HearsForeignHeartbeats means that some host sends heartbeats with another key, or for
	// another cluster or share.
	HearsForeignHeartbeats bool
}

// Engine is the part of the engine that Watch uses.
type Engine interface {
	ForeignView(ctx context.Context) (View, error)
	HoldFirstJoin(ctx context.Context, on bool)
	AnswersForVIPs() bool
	SetFault(ctx context.Context, f fault.Fault)
}

// A watcher holds what Watch remembers from one survey to the next.
type watcher struct {
	log      *slog.Logger
	settings *settings.Share
	engine   Engine
	rule     *startRule
	// isOwn selects the addresses for which this director answers. In mode spread its peers have the others.
	isOwn func(netip.Addr) bool
	// startedAt limits the wait for the first heartbeat of a director that has this one's key.
	startedAt time.Time

	lastFault fault.Fault
	// lastFound is the result of the last survey.
	lastFound []Director
	// confirmed has the directors that two surveys in a row have found. A director that is being
	// stopped closes a connection as one of another cluster does, so one survey is not enough.
	confirmed []Director
	// wasAnsweredTwice means that in the last survey both this director and another host answered
	// for the virtual addresses.
	wasAnsweredTwice bool
}

// Watch looks for foreign directors until ctx ends. It decides when the engine may first join,
// and reports the faults. A reload may change what current and joinAddrs return: the share's
// addresses, and cluster.join.
func Watch(ctx context.Context, log *slog.Logger, current func() *settings.Share, joinAddrs func() []netip.AddrPort, isOwn func(netip.Addr) bool, e Engine) error {
	s := current()
	w := &watcher{log: log, settings: s, engine: e, isOwn: isOwn, rule: newStartRule(s.BindAddr, s.Lease), startedAt: time.Now()}
	for {
		view, err := e.ForeignView(ctx)
		if err != nil {
			return nil // It fails only when ctx has ended.
		}
		w.settings = current()
		found, hasOwnPeer := FindDirectors(ctx, s, joinAddrs(), view.Members, view.OtherShares)
		var f fault.Fault
		pause := surveyPause
		if view.CanBeHeld {
			f, pause = w.surveyAtStart(ctx, view, found, hasOwnPeer && !view.HearsPeer), startSurveyPause
		} else {
			f = w.surveyAsMember(ctx, view, found)
		}
		w.lastFound = found
		w.report(ctx, f)
		if !task.Pause(ctx, pause) {
			return nil
		}
	}
}

// report makes f the watcher's only fault. f is the zero Fault if there is none.
func (w *watcher) report(ctx context.Context, f fault.Fault) {
	if f == w.lastFault {
		return
	}
	if f.IsActive() {
		w.engine.SetFault(ctx, f)
	}
	if w.lastFault.IsActive() && w.lastFault.Source != f.Source {
		w.engine.SetFault(ctx, fault.Fault{Source: w.lastFault.Source})
	}
	w.lastFault = f
}

// surveyAtStart holds or releases a director that has not joined yet, and returns its fault.
// hasUnheardPeer means that a director with this one's key runs, whose share is still unknown.
func (w *watcher) surveyAtStart(ctx context.Context, view View, found []Director, hasUnheardPeer bool) fault.Fault {
	// Without an address on a LAN nothing shows whether the other cluster serves, so assume that it does.
	cannotAsk := w.settings.OnlyElects() || w.settings.Mode.IsRouted()
	isAny := func(netip.Addr) bool { return true }
	isAnswered := (len(found) > 0 || w.rule.hasMetForeignCluster) && (cannotAsk || w.isShareAnswered(ctx, isAny))
	d := w.rule.decide(time.Now(), survey{running: found, isAnswered: isAnswered, hearsHeartbeats: view.HearsForeignHeartbeats})
	awaitsHeartbeat := hasUnheardPeer && time.Since(w.startedAt) < w.rule.turnLength/2
	w.engine.HoldFirstJoin(ctx, d != mayJoin || awaitsHeartbeat)
	// A cluster that still serves is described by the last directors that were found.
	if again := w.foundAgain(found); len(again) > 0 || d != staysOut {
		w.confirmed = again
	}
	if len(w.confirmed) == 0 {
		return fault.Fault{}
	}
	return startFault(d, w.confirmed, w.settings.File.Cluster.KeyFile)
}

// surveyAsMember returns the fault of a director that cannot be kept out any more.
func (w *watcher) surveyAsMember(ctx context.Context, view View, found []Director) fault.Fault {
	w.confirmed = w.foundAgain(found)
	// Only one director of a cluster answers for an address, so an answer to that director is another cluster's.
	// Two surveys rule out a change of master during the question.
	suspectsOtherCluster := len(found) > 0 || view.HearsForeignHeartbeats
	isAnsweredTwice := suspectsOtherCluster && w.engine.AnswersForVIPs() && w.isShareAnswered(ctx, w.isOwn) && w.engine.AnswersForVIPs()
	isConfirmed := isAnsweredTwice && w.wasAnsweredTwice
	w.wasAnsweredTwice = isAnsweredTwice
	switch keyFile := w.settings.File.Cluster.KeyFile; {
	case isConfirmed:
		return twoClustersFault(w.confirmed, keyFile)
	case len(w.confirmed) > 0:
		return memberFault(w.confirmed, keyFile)
	}
	return fault.Fault{}
}

func (w *watcher) foundAgain(found []Director) []Director {
	return slices.DeleteFunc(slices.Clone(found), func(d Director) bool { return !slices.Contains(w.lastFound, d) })
}

// isShareAnswered takes a failed question for no answer: a director that cannot use its interface
// has another fault, and must not wait for ever because of this one.
func (w *watcher) isShareAnswered(ctx context.Context, isSelected func(netip.Addr) bool) bool {
	isAnswered, err := isShareAnswered(ctx, w.settings, isSelected)
	if err != nil && ctx.Err() == nil {
		w.log.Debug("cannot ask who answers for the virtual IPs", "err", err)
	}
	return isAnswered
}
