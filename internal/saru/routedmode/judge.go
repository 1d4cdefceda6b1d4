package routedmode

import (
	"net/netip"
	"slices"
	"time"

	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/fitness/proberules"
)

// An observation is one test of a named server on this director, or of IPVS in one address family.
type observation struct {
	// name is alike on all directors.
	name string
	// target is where the probes went. It is invalid for UDP, which has only its listener.
	target    netip.AddrPort
	hasPassed bool
	clients   handshake.Facts
	// isPinned is prober.SelfResult.IsPinned.
	isPinned bool
	// isListening and lacksListener are both false if nothing is known of a listener.
	isListening, lacksListener bool
	// mayBeTranslated means that a container may serve without a listener, behind DNAT.
	mayBeTranslated bool
	// isTracked means that a tracker decides instead.
	isTracked bool
	// mayBeUnused means that the service costs no route if it has never worked on any director.
	mayBeUnused bool
}

// A serviceRecord is the last observation of a service, and what the earlier ones have shown.
type serviceRecord struct {
	observation
	rounds proberules.SelfRecord
	check  handshake.ProbeCheck
	// firstFailureAt is zero if the last test has passed.
	firstFailureAt                      time.Time
	hasWorked, hasListened, worksOnPeer bool
	// isOutranked means that the probes fail while clients are served.
	isOutranked bool
	// isFailing means that the failure has lasted, and that neither clients nor trackers speak against it.
	isFailing bool
}

func (r *serviceRecord) add(now time.Time, o observation, areTrackersDeciding func(since time.Time) bool) {
	r.observation = o
	r.rounds.Add(o.hasPassed, o.isPinned)
	if o.hasPassed {
		r.firstFailureAt = time.Time{}
	} else if r.firstFailureAt.IsZero() {
		r.firstFailureAt = now
	}
	// A server that passes without a listener has moved into a container.
	if o.isListening || o.hasPassed {
		r.hasListened = o.isListening
	}
	if o.hasPassed || r.rounds.IsFailing {
		r.check.NoteProbes(now, r.rounds.IsFailing)
	}
	// A server that has closed its listener may still serve its old connections.
	hasStopped := r.hasListened && o.lacksListener
	r.isOutranked = r.rounds.IsFailing && !hasStopped && r.check.IsOutrankedBy(o.clients, now)
	r.hasWorked = r.hasWorked || o.hasPassed || r.isOutranked
	switch {
	case !r.rounds.IsFailing || r.isOutranked:
		r.isFailing = false
	case !areTrackersDeciding(r.firstFailureAt):
		r.isFailing = true
	}
}

// isListenerMissing reports whether the lack of a listener explains a failure.
func (r *serviceRecord) isListenerMissing() bool {
	return r.lacksListener && (r.hasListened || !r.mayBeTranslated)
}

// isUnknowable reports whether the service may be a container's UDP server, which no test can see.
func (r *serviceRecord) isUnknowable() bool {
	return !r.target.IsValid() && !r.hasPassed && !r.isListenerMissing() && !r.worksOnPeer
}

// A judgement sorts the services after one round.
type judgement struct {
	// failing has the services that cost the route. Those in unused and outranked only warn.
	failing, unused, outranked []*serviceRecord
	working                    []string
	// hasDoubts means that a service has begun to fail.
	hasDoubts bool
}

// A serviceJudge has a record for each service, by its name.
type serviceJudge map[string]*serviceRecord

// judge takes one round, and forgets the services that it lacks.
func (j *serviceJudge) judge(now time.Time, round []observation, others otherRoutes, areTrackersDeciding func(since time.Time) bool) (result judgement) {
	records := serviceJudge{}
	hasTracked := false
	for _, o := range round {
		if o.isTracked {
			hasTracked = true
			continue
		}
		r := (*j)[o.name]
		if r == nil {
			r = &serviceRecord{}
		}
		records[o.name] = r
		r.add(now, o, areTrackersDeciding)
		// A report that is late changes nothing.
		mayStillWork := r.worksOnPeer && others.unreported > 0
		r.worksOnPeer = mayStillWork || slices.Contains(others.workingServices, o.name)
		switch {
		case r.isUnknowable():
			continue
		case r.isFailing:
			result.failing = append(result.failing, r)
			continue
		case r.isOutranked:
			result.outranked = append(result.outranked, r)
		case !o.hasPassed:
			result.hasDoubts = true
		}
		if r.hasWorked {
			result.working = append(result.working, o.name)
		}
	}
	*j = records
	// A file may name a port that has no server anywhere. Releases up to 0.5.0 kept the route then.
	if len(result.working) > 0 || hasTracked {
		isUsed := func(r *serviceRecord) bool { return !r.mayBeUnused || r.hasWorked || r.worksOnPeer }
		result.unused = slices.DeleteFunc(slices.Clone(result.failing), isUsed)
		result.failing = slices.DeleteFunc(result.failing, func(r *serviceRecord) bool { return !isUsed(r) })
	}
	return result
}
