package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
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
	case fault.SourceAddressConflict.String():
		// A director in another mode answers for the virtual IPs with a MAC that this one does not know.
		return cause.Kind == KindSettingsDiffer && cause.isAbout(ModeSettingName)
	case fault.SourceProbedServices.String():
		// Probes are not merely blocked if another director's clients fail too.
		isContradicted := cause.Kind == p.Kind && cause.Level > p.Level
		isMoreExact := isContradicted || cause.hasSource(fault.SourceServices)
		return isMoreExact && cause.isAbout(p.About...)
	case KindClientsUnassigned:
		return cause.Level == NotServed && slices.Contains([]string{KindNoPrimary, KindSecondPrimary, KindPrimaryWaits}, cause.Kind)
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
		return p.Level == Degraded && cause.hasSource(fault.SourceTracker) && cause.IsDegrading() && cause.hasDirectorsOf(p) && beganTogether
	case fault.SourceFilter.String():
		return cause.hasSource(fault.SourceFilterReplacements) && cause.hasDirectorsOf(p)
	}
	return false
}

// ProblemsByCause returns the problems as a person should read them. One that knows only the effect on
// clients gets the cause from another, which then goes. Programs need both kinds, so Problems keeps them.
// self is the director that has made the verdict.
func (v *Verdict) ProblemsByCause(self string) []Problem {
	all := slices.Clone(v.Problems)
	for _, effect := range v.Problems {
		i := slices.IndexFunc(all, func(p Problem) bool { return p.Share == effect.Share && p.explains(&effect, self) })
		j := slices.IndexFunc(all, func(p Problem) bool { return p.Kind == effect.Kind && p.Text() == effect.Text() })
		if i < 0 || j < 0 {
			continue
		}
		merged := all[i]
		merged.Level = max(merged.Level, effect.Level)
		merged.Effect = effect.Effect
		merged.Remedy = cmp.Or(merged.Remedy, effect.Remedy)
		all[j] = merged
		all = slices.Delete(all, i, i+1)
		if effect.Kind == KindClientsUnassigned {
			// A node that is missed because of this director's own fault has no remedy.
			all = slices.DeleteFunc(all, func(p Problem) bool { return p.Kind == KindDirectorMissing && p.Remedy == "" })
		}
		if merged.Kind == KindDirectorNotReady {
			all = v.foldUnreachableNodes(all, merged, self)
		}
	}
	return all
}

// foldUnreachableNodes names the unreachable nodes in the problem of a director without a majority. The director
// itself is probably cut off, so their own remedies would mislead.
func (v *Verdict) foldUnreachableNodes(all []Problem, noMajority Problem, self string) []Problem {
	var names []string
	for _, n := range v.Missing {
		if n.State == NodeUnreachable {
			names = append(names, n.Label())
		}
	}
	if len(names) == 0 {
		return all
	}
	all = slices.DeleteFunc(all, func(p Problem) bool { return p.Kind == KindDirectorMissing && slices.Contains(names, p.Directors[0]) })
	p := &all[slices.IndexFunc(all, noMajority.isSameProblem)]
	p.Cause = "hears no majority of cluster.voters, and nothing from " + strings.Join(names, ", ")
	p.Remedy = fmt.Sprintf("look at the network of %s, and run 'saru health' on the other directors", self)
	return all
}

// ReasonByCause is Reason with the problems of ProblemsByCause.
func (v *Verdict) ReasonByCause(self string) string {
	shown := *v
	shown.Problems = v.ProblemsByCause(self)
	return shown.Reason()
}

// explains reports whether p is the reason for a problem that names only what happens to clients.
func (p *Problem) explains(effect *Problem, self string) bool {
	switch effect.Kind {
	case KindClientsUnanswered:
		return p.hasSource(fault.SourceListener) && len(effect.Directors) > 0 && p.hasDirectorsOf(effect)
	case KindClientsUnassigned:
		isOwn := slices.Equal(p.Directors, []string{self})
		lacksMajority := effect.Cause == causeNoMajority && p.Kind == KindDirectorNotReady
		isCutOff := effect.Level == Degraded && p.hasSource(fault.SourceKernelState)
		return isOwn && (isCutOff || lacksMajority)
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
