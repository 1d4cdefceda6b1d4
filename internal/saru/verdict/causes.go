package verdict

import (
	"slices"
	"time"

	"saru/internal/saru/fault"
)

// sameFailureTime is the longest usual time between two detectors' findings of one failure.
const sameFailureTime = 15 * time.Second

// dropConsequences leaves out the problems that follow from another one, because several
// detectors often notice one failure. A problem gives way only to one that is at least as bad, so
// the level stays the same.
func dropConsequences(all []Problem, missing []MissingNode) []Problem {
	return slices.DeleteFunc(slices.Clone(all), func(p Problem) bool {
		return slices.ContainsFunc(all, func(cause Problem) bool { return cause.Level >= p.Level && p.followsFrom(&cause, missing) })
	})
}

// followsFrom reports whether cause describes the same failure as p, and more exactly.
func (p *Problem) followsFrom(cause *Problem, missing []MissingNode) bool {
	isForeign := cause.hasSource(fault.SourceForeignDirector, fault.SourceForeignCluster)
	switch p.Kind {
	case KindDirectorMissing:
		return isForeign && slices.ContainsFunc(missing, func(n MissingNode) bool { return n.Label() == p.Directors[0] && cause.isAbout(n.Addr) })
	case fault.SourceRejectedPeer.String():
		return isForeign && len(p.About) > 0 && cause.isAbout(p.About[0])
	case fault.SourceProbedServices.String():
		// Probes are not merely blocked if another director's clients fail too.
		isContradicted := cause.Kind == p.Kind && cause.Level > p.Level
		isMoreExact := isContradicted || cause.hasSource(fault.SourceServices)
		return isMoreExact && cause.isAbout(p.About...)
	case KindClientsUnassigned:
		return cause.Level == NotServed && (cause.Kind == KindNoPrimary || cause.Kind == KindSecondPrimary)
	case KindClientsUnanswered:
		// A problem that fails clients stays, because the summary begins with its effect.
		return p.Level == Degraded && cause.hasSource(fault.SourceListener, fault.SourceCheckd, fault.SourceIPVS) && cause.hasDirectorsOf(p)
	case fault.SourceHandshakes.String():
		// Handshakes know no cause, so they give way to whatever else fails these directors' clients.
		failsClients := cause.Level == NotServed || cause.Kind == KindClientsUnanswered || cause.hasSource(fault.SourceListener)
		namesServices := cause.hasSource(fault.SourceProbedServices) && cause.isAbout(p.About...)
		if namesServices {
			return true
		}
		return failsClients && cause.Kind != p.Kind && cause.hasDirectorsOf(p)
	case fault.SourceListener.String():
		if p.Remedy == remedyForStoppedDatabase {
			// Only this remedy warns of starting an outdated primary.
			return false
		}
		// Nobody knows what a tracker watches, but one that fails together with the server probably watches that.
		beganTogether := p.Since.Sub(cause.Since).Abs() <= sameFailureTime
		return p.Level == Degraded && cause.hasSource(fault.SourceTracker) && cause.IsDegrading && cause.hasDirectorsOf(p) && beganTogether
	case fault.SourceFilter.String():
		return cause.hasSource(fault.SourceFilterReplacements) && cause.hasDirectorsOf(p)
	}
	return false
}

func (p *Problem) hasSource(sources ...fault.Source) bool {
	return slices.ContainsFunc(sources, func(s fault.Source) bool { return p.Kind == s.String() })
}

func (p *Problem) hasDirectorsOf(o *Problem) bool { return containsAll(p.Directors, o.Directors) }

// isAbout reports whether there are names, and p is about them all.
func (p *Problem) isAbout(names ...string) bool { return len(names) > 0 && containsAll(p.About, names) }

func containsAll(list, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(s string) bool { return !slices.Contains(list, s) })
}
