package addrlist

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

const (
	// SettleTime is how long lists may differ without a fault, since directors that are reloaded
	// together do not change at the same moment.
	SettleTime = 2 * time.Second
	// rolloutTime is how long a new address may be missing on some directors before it is taken to
	// have clients.
	rolloutTime = 5 * time.Minute
)

// A List holds the addresses that one share has on one director.
type List struct {
	VIPs []netip.Prefix `json:"addresses"`
	// Since is when the list came into force.
	Since time.Time `json:"since"`
}

// A Director is what a director tells the others about its addresses, for one share.
type Director struct {
	List
	// ListByOtherShare has the lists of the director's other shares, by their ids.
	ListByOtherShare map[int]List `json:"other_shares,omitempty"`
	// GivesWay is set while the director leaves the share to one with an older list.
	GivesWay bool `json:"gives_way,omitempty"`
	// Now is what the director's clock showed when it told this.
	Now time.Time `json:"now"`
}

// IsOutsider reports whether d leaves the share to others, and has none of vips.
func (d *Director) IsOutsider(vips []netip.Prefix) bool {
	return d.GivesWay && !findOverlap(vips, d.VIPs).IsValid()
}

// FindInOtherShare describes an address of vips that another share has on d, or returns "". name
// is d's name. since is when that share's list came into force.
func (d *Director) FindInOtherShare(name string, vips []netip.Prefix) (text string, since time.Time) {
	for _, id := range slices.Sorted(maps.Keys(d.ListByOtherShare)) {
		other := d.ListByOtherShare[id]
		if v := findOverlap(vips, other.VIPs); v.IsValid() {
			return fmt.Sprintf("%s is still in share %d on %s", settings.VIPText(v), id, name), other.Since
		}
	}
	return "", time.Time{}
}

// Compare returns the fault of a director that has the list own, and has differed from the others
// for the time differsFor. The director gives way if the fault has a JoinRule.
func Compare(ownName string, own List, others map[string]Director, differsFor time.Duration) fault.Fault {
	f := findReasonToGiveWay(ownName, own, others)
	switch {
	case f.IsActive() && differsFor < SettleTime:
		f = fault.Fault{Message: f.Message, JoinRule: f.JoinRule, IsHiddenFromStatus: true}
	case !f.IsActive() && differsFor >= SettleTime:
		f = findMissingAddresses(ownName, own, others, differsFor)
	}
	f.Source, f.Subject = fault.SourceAddresses, "other directors"
	return f
}

// findReasonToGiveWay returns a fault if this director must not serve beside one of the others.
func findReasonToGiveWay(ownName string, own List, others map[string]Director) fault.Fault {
	f := fault.Fault{Harm: fault.HarmTotal, JoinRule: fault.JoinIfAlone}
	for _, name := range slices.Sorted(maps.Keys(others)) {
		d := others[name]
		if text, since := d.FindInOtherShare(name, own.VIPs); text != "" && since.Before(own.Since) {
			f.Impact = ownName + " leaves the share to the others"
			f.Message = text
			f.Remedy = "give " + name + " the same shares, and reload it"
			return f
		}
		// A director that gives way has no clients, and must not keep out one that restarts.
		if !d.GivesWay && d.Since.Before(own.Since) && !findOverlap(own.VIPs, d.VIPs).IsValid() {
			f.Impact, f.Message = ownName+" leaves the share to the others", "its share.addresses has none of the addresses of "+name
			f.Remedy = "correct the list that is wrong, and reload"
			return f
		}
	}
	return fault.Fault{}
}

// findMissingAddresses returns a fault if another director has addresses that this one lacks. An
// address of an older list has had clients. One of a newer list is probably being added.
func findMissingAddresses(ownName string, own List, others map[string]Director, differsFor time.Duration) fault.Fault {
	var worst fault.Fault
	for _, name := range slices.Sorted(maps.Keys(others)) {
		d := others[name]
		missing := slices.DeleteFunc(slices.Clone(d.VIPs), func(v netip.Prefix) bool {
			return slices.ContainsFunc(own.VIPs, func(o netip.Prefix) bool { return o.Bits() <= v.Bits() && o.Overlaps(v) })
		})
		if len(missing) == 0 || d.IsOutsider(own.VIPs) {
			continue
		}
		texts := fault.List(settings.VIPTexts(missing), len(missing))
		f := fault.Fault{
			Impact: "clients of " + texts + " would get nothing through " + ownName, Message: "its share.addresses lacks " + texts + ", unlike that of " + name,
			Remedy: "give all directors the same list, and reload them",
		}
		if d.Since.Before(own.Since) || differsFor >= rolloutTime {
			f.FailsClients, f.Impact = true, "clients of "+texts+" get nothing through "+ownName
			return f
		}
		worst = cmp.Or(worst, f)
	}
	return worst
}

// findOverlap returns the first entry of a that overlaps an entry of b, or the zero Prefix.
func findOverlap(a, b []netip.Prefix) netip.Prefix {
	for _, v := range a {
		if slices.ContainsFunc(b, v.Overlaps) {
			return v
		}
	}
	return netip.Prefix{}
}
