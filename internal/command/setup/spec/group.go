package spec

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/read/vrrp"
	"saru/internal/saru/settings"
)

// A Group is what the old program moved as one: a sync group or an instance of
// keepalived, or a line of haresources. In mode single each group becomes a share. In the other
// modes the shares follow the interfaces, and take a group's trackers and scripts along.
type Group struct {
	At checks.FileLine
	// Name is what the remarks call the group, such as "vrrp_instance VI_1".
	Name string
	// Device is the group's own interface, or "" if the source names none.
	Device string
	Addrs  []VirtualAddr
	// Routes and Rules are in the words of ip(8).
	Routes, Rules []LocatedText
	Trackers      []Tracker
	Scripts       []RoleScript
	Mail          *RoleMail
	// Resources are the words of haresources whose work the daemons do not take over.
	Resources []string
	OwnerChoice
	// Leader is the instance whose priority stands for the group, or nil for heartbeat.
	Leader *vrrp.Instance
	// Instances includes the leader.
	Instances []*vrrp.Instance
	// Weighted describes the trackers that change BasePriority.
	Weighted     []WeightedTracker
	BasePriority int
	// Counterparts has the same group of each partner, or nil where a partner lacks it.
	Counterparts []*Group
}

// A LocatedText is a value with its place in the old configuration.
type LocatedText struct {
	At   checks.FileLine
	Text string
}

// An OwnerChoice says which director has a group while all are healthy.
type OwnerChoice struct {
	// Preferred has the names or addresses of the preferred directors, the first one first.
	Preferred []string
	// Priorities is share.priorities, if trackers keep their weights.
	Priorities []int
	// OwnRank stands in for preferred if the source describes only this director.
	OwnRank       Rank
	NoFailback    bool
	FailbackDelay time.Duration
}

// A Rank is this director's place in the order of preference.
type Rank int

const (
	RankUnknown Rank = iota
	RankFirst
	RankLast
)

// A Tracker is a [[track]] section.
type Tracker struct {
	Name string
	// Keys has all keys but name and shares, as lines of TOML. Equal trackers of several groups
	// become one section.
	Keys string
	// NeedsDropIn is set if the tracker may not work in the sandbox of saru.service.
	NeedsDropIn bool
	// WatchesServer is set if the tracker is a converted check of the director's own server.
	WatchesServer bool
	// IsScript is set for a vrrp_script, which keepalived ran once for all instances.
	IsScript bool
}

// A RoleScript is a program that keepalived ran at a change of role.
type RoleScript struct {
	At checks.FileLine
	// Keyword is "notify", or one of the kind of "notify_master".
	Keyword       string
	Command, User string
	// Instance names the instance, or the sync group if IsSyncGroup is set.
	Instance    string
	IsSyncGroup bool
	// Priority is the instance's, or 0 for a sync group.
	Priority int
}

// A RoleMail is the mail that keepalived sent at a change of role.
type RoleMail struct {
	settings.Mail
	// Instance names the instance, or the sync group if IsSyncGroup is set.
	Instance    string
	IsSyncGroup bool
}

// A WeightedTracker is a tracker that changed the priority. Its Weight and IsReversed are those of
// saru's keys weight and invert.
type WeightedTracker struct {
	vrrp.Tracker
	// Index is its place in Group.trackers, where it lacks the keys of its effect so far.
	Index int
	// AsksForPrimary is set if the tracker seems to pass only at the primary database, which the addresses follow.
	AsksForPrimary bool
	// FileNumber is what a tracked file holds at the start.
	FileNumber int
}

func (t *WeightedTracker) Size() int { return max(t.Weight, -t.Weight) }

var GuessedPriorities = []int{vrrp.OwnerPriority - 1, vrrp.OwnerPriority - 2}

func (s *Tracker) AddKey(key string, value any) {
	line := new(configdir.TOMLWriter)
	line.WriteKey(key, value)
	s.Keys += line.String()
}

func (s *Tracker) AddEffect(isInverted bool, effect string) {
	if isInverted {
		s.AddKey("invert", true)
	}
	s.AddKey("effect", effect)
}

func (g *Group) HasAddrOn(device string) bool {
	return slices.ContainsFunc(g.Addrs, func(v VirtualAddr) bool { return v.Device == device })
}

// ListOnAllDirectors returns a group and its counterparts, or nil if a director's is not known.
func (g *Group) ListOnAllDirectors() []*Group {
	if len(g.Counterparts) == 0 || slices.Contains(g.Counterparts, nil) {
		return nil
	}
	return append([]*Group{g}, g.Counterparts...)
}

// WithPartsOf returns a copy of g with all that a counterpart may have of its own.
func (g *Group) WithPartsOf(other *Group) *Group {
	if other == nil {
		return g
	}
	next := *other
	next.OwnerChoice = g.OwnerChoice
	if g.Priorities != nil {
		// With priorities each director decides for itself whether it takes over.
		next.NoFailback = other.NoFailback
		next.FailbackDelay = other.FailbackDelay
	}
	// The addresses keep their order, and what flags and services have added.
	next.Addrs = slices.Clone(g.Addrs)
	placesOf := map[netip.Addr][]VirtualAddr{}
	for _, v := range other.Addrs {
		placesOf[v.Addr] = append(placesOf[v.Addr], v)
	}
	theirNames := map[string]string{g.Device: other.Device}
	isOnlyForVRRP := !other.HasAddrOn(other.Device)
	for _, v := range g.Addrs {
		if places := placesOf[v.Addr]; len(places) > 0 && (v.Device != g.Device || isOnlyForVRRP) && !v.IsLinkLocalUnicast() {
			theirNames[v.Device] = places[0].Device
		}
	}
	for i, v := range g.Addrs {
		places := placesOf[v.Addr]
		if len(places) > 0 {
			next.Addrs[i].Device = places[0].Device
			next.Addrs[i].PrefixLen = places[0].PrefixLen
			next.Addrs[i].Options = places[0].Options
		} else if name, isKnown := theirNames[v.Device]; isKnown {
			next.Addrs[i].Device = name
		}
		// A link-local address may be on several interfaces.
		if len(places) > 1 {
			placesOf[v.Addr] = places[1:]
		}
	}
	return &next
}

// MustNotRunTwice reports whether harm can come of heartbeat and saru running these resources on
// two directors. No director can tell whether heartbeat has stopped on all others, so only the
// scripts that keep no state are safe.
func MustNotRunTwice(resources []string) bool {
	return slices.ContainsFunc(resources, func(resource string) bool {
		script, _, _ := strings.Cut(resource, "::")
		return !slices.Contains([]string{"MailTo", "WinPopup", "AudibleAlarm", "Delay"}, script)
	})
}

// ResourceTimeout stands for heartbeat's unlimited wait, as for a database's recovery. Directors up
// to 0.4.0 accept no longer one.
const ResourceTimeout = "10m"

// Preempts reports whether a healthy director took the addresses from a healthy owner. That needs a
// higher priority, even in state MASTER.
func Preempts(in, owner *vrrp.Instance) bool {
	return !in.NoPreempt && in.HealthyPriority > owner.HealthyPriority
}
