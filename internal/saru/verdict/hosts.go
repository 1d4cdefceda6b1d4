package verdict

import (
	"cmp"
	"slices"

	"saru/internal/saru/fault"
)

// describeEachHostAlike gives all address conflicts of one MAC the fullest text that any director
// has, so that they merge. Not every director knows the host's own address, or all that it claims.
func describeEachHostAlike(all []Problem) []Problem {
	fullestByMAC := map[string]Problem{}
	for _, p := range all {
		mac := p.findClaimingMAC()
		if o := fullestByMAC[mac]; mac != "" && cmp.Or(len(p.Cause)-len(o.Cause), cmp.Compare(p.Cause, o.Cause)) > 0 {
			fullestByMAC[mac] = p
		}
	}
	for i := range all {
		if fullest, has := fullestByMAC[all[i].findClaimingMAC()]; has {
			all[i].Cause = fullest.Cause
			all[i].Remedy = fullest.Remedy
			all[i].About = fullest.About
		}
	}
	return all
}

// findClaimingMAC returns the MAC that an address conflict names, or "".
func (p *Problem) findClaimingMAC() string {
	if p.hasSource(fault.SourceAddressConflict) && len(p.About) > 0 {
		return p.About[0]
	}
	return ""
}

// markForeignNodes corrects the state of the missing nodes that run with another key, cluster.name
// or share.id. Heartbeats show only that they have left, or were never heard.
func markForeignNodes(missing []MissingNode, all []Problem) {
	for i := range missing {
		if slices.ContainsFunc(all, func(p Problem) bool {
			return p.hasSource(fault.SourceForeignDirector, fault.SourceForeignCluster) && p.isAbout(missing[i].Addr)
		}) {
			missing[i].State = NodeRejected
		}
	}
}
