package verdict

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/internal/base/printable"
	"saru/internal/daemon/older"
	"saru/internal/saru/fault"
)

// These constants bound a report. The worst problems are kept.
const (
	maxReportBytes      = 512 << 10
	maxProblemsInReport = 32
	// maxEntriesInReport bounds the missing nodes, the settings, the daemons and each About.
	maxEntriesInReport = 64
	maxClientsInReport = 1 << 16
	maxTextBytes       = 800
	maxNameBytes       = 63
)

// A Report is what one director tells the others about itself, for one share. It holds only
// what they cannot learn from heartbeats and probes, and little that changes by the second.
type Report struct {
	// State is the director's state when it made the report, and StateReason explains it.
	State       string `json:"state"`
	StateReason string `json:"why,omitempty"`
	// IsStateExplained means that Problems has the faults that put the director into State.
	IsStateExplained bool `json:"explained,omitempty"`
	// Problems lists the director's own problems, without its name. The level NotServed means
	// that clients fail if they reach this director.
	Problems []Problem `json:"problems,omitempty"`
	// Missing lists the nodes that the director expects and does not hear.
	Missing []MissingNode `json:"missing,omitempty"`
	// Settings lists the values that should be the same on all directors.
	Settings []Setting `json:"settings,omitempty"`
	// SuspectTrackers names the trackers that have failed lately, or have no result yet.
	SuspectTrackers []string `json:"suspect_trackers,omitempty"`
	// Daemons names the other daemons that belong on this director, whether they run or not.
	Daemons []string `json:"daemons,omitempty"`
	// DefaultRoutes names the address families in which the director has a default route.
	DefaultRoutes []string `json:"default_routes,omitempty"`
	// UsedServices is sent by releases 0.4.0 and 0.5.0, and is ignored.
	UsedServices []netip.AddrPort `json:"used_services,omitempty"`
	// KeptConns counts the connections that a draining director still serves.
	KeptConns int `json:"kept_connections,omitempty"`
	// Route is set in mode routed.
	Route *Route `json:"route,omitempty"`
	// Spread is set in mode spread.
	Spread *Spread `json:"spread,omitempty"`
	// Misdirected is set while clients' packets keep coming to a director that has given its clients away.
	Misdirected *Misdirected `json:"misdirected,omitempty"`
}

// AddFaults adds a problem for each fault that concerns the operator. r.State must be set.
func (r *Report) AddFaults(faults []fault.Fault) {
	for _, f := range faults {
		if f.IsHiddenFromStatus && f.Impact == "" {
			continue
		}
		p := Problem{
			Kind: f.Source.String(), Level: Degraded, Effect: cmp.Or(f.Impact, describeEffect(f)), Cause: f.Message, Remedy: f.Remedy,
			About: f.About.Slice(), Since: f.BeganAt.Round(time.Second),
		}
		if f.Degrades() || f.Subject == fault.SubjectLackedServices {
			p.Degrades = new(f.Degrades())
		}
		if f.FailsClients {
			p.Level = NotServed
		}
		r.Problems = append(r.Problems, p)
		r.IsStateExplained = r.IsStateExplained || r.isStateCausedBy(f)
	}
}

// HasFault reports whether the director has a fault of that source.
func (r *Report) HasFault(source fault.Source) bool {
	return slices.ContainsFunc(r.Problems, func(p Problem) bool { return p.hasSource(source) })
}

func (r *Report) isStateCausedBy(f fault.Fault) bool {
	// A tracker with a weight only warns, but degrades while some director has no priority.
	mayDegrade := f.Degrades() || f.Source == fault.SourceTracker
	degrades := r.State == stateDegraded && mayDegrade
	closesShare := r.State != stateReady && r.State != stateDraining && f.Effect() == fault.EffectCloseShare
	delaysJoin := r.State == stateJoining && f.JoinRule != fault.JoinAlways
	isReasonOfRoute := r.Route != nil && r.StateReason == f.Message
	return degrades || closesShare || delaysJoin || isReasonOfRoute
}

// describeEffect words the effect of a fault that has no Impact.
func describeEffect(f fault.Fault) string {
	switch {
	case f.FailsClients:
		return "some clients get nothing"
	case f.Effect() == fault.EffectWarn && f.JoinRule == fault.JoinAlways:
		return "clients may be affected"
	}
	return effectLessRedundancy
}

// KeepStartTimes gives each problem and missing node the time at which it began. That is its
// time in previous, if it is there, and otherwise its own time or now. So a report stays the same
// for as long as the director's situation does.
func (r *Report) KeepStartTimes(previous *Report, now time.Time) {
	now = now.Round(time.Second)
	for i := range r.Problems {
		p := &r.Problems[i]
		if j := slices.IndexFunc(previous.Problems, p.hasSameCause); j >= 0 {
			p.Since = previous.Problems[j].Since
		} else if p.Since.IsZero() && !p.hasSource(fault.SourceFilter) {
			// No published report has a fault of the filter, so its beginning is unknown.
			p.Since = now
		}
	}
	for i := range r.Missing {
		n := &r.Missing[i]
		if j := slices.IndexFunc(previous.Missing, func(o MissingNode) bool { return o.isNode(n.Name, n.Addr) && o.State == n.State }); j >= 0 {
			n.Since = previous.Missing[j].Since
		}
	}
}

func (p *Problem) hasSameCause(o Problem) bool { return p.Kind == o.Kind && p.Cause == o.Cause }

// Encode returns the report as it is sent, and a short digest that changes with it.
func (r *Report) Encode() (encoded []byte, digest string) {
	encoded, _ = json.Marshal(r) // All fields can be marshalled.
	return encoded, digestOf(encoded)
}

func digestOf(b []byte) string {
	sum := sha256.Sum256(b)
	return base64.RawURLEncoding.EncodeToString(sum[:9])
}

// ParseReport decodes another director's report. It ignores fields that it does not know.
func ParseReport(encoded []byte) (*Report, error) {
	if len(encoded) > maxReportBytes {
		return nil, fmt.Errorf("the report has more than %d bytes", maxReportBytes)
	}
	var r Report
	if err := json.Unmarshal(encoded, &r); err != nil {
		return nil, fmt.Errorf("the report is malformed: %w", err)
	}
	for i, p := range r.Problems {
		r.Problems[i].About = older.CompleteAbout(p.About, p.Kind, p.Effect, p.Cause)
	}
	r.Normalize()
	return &r, nil
}

// Normalize cuts the report's lists and texts to their limits, and makes each text one printable
// line. The sender calls it too, so that all directors decide on the same report.
func (r *Report) Normalize() {
	r.State = limitText(r.State, maxNameBytes)
	r.StateReason = limitText(r.StateReason, maxTextBytes)
	r.KeptConns = max(r.KeptConns, 0)
	for i := range r.Problems {
		p := &r.Problems[i]
		p.Kind = limitText(p.Kind, maxNameBytes)
		p.Level = min(max(p.Level, Degraded), NotServed)
		p.Directors = nil
		p.Share = 0
		p.Effect = limitText(p.Effect, maxTextBytes)
		p.Cause = limitText(p.Cause, maxTextBytes)
		p.Remedy = limitText(p.Remedy, maxTextBytes)
		p.About = limitNames(p.About)
	}
	sortWorstFirst(r.Problems)
	if more := len(r.Problems) - maxProblemsInReport; more > 0 {
		// Any host on the LAN can cause these kinds, so they are the first to be cut.
		isOfOtherHost := func(p Problem) bool { return p.hasSource(fault.SourceAddressConflict, fault.SourceRejectedPeer) }
		ofOtherHosts := slices.DeleteFunc(slices.Clone(r.Problems), func(p Problem) bool { return !isOfOtherHost(p) })
		r.Problems = append(slices.DeleteFunc(r.Problems, isOfOtherHost), ofOtherHosts...)
		r.Problems = append(r.Problems[:maxProblemsInReport-1], Problem{
			Kind: KindOther, Level: Degraded, Effect: "not all problems are shown", Cause: fmt.Sprintf("%d more problems", more+1), Remedy: "see the log there",
		})
	}
	if r.Route != nil {
		r.Route.State = limitText(r.Route.State, maxNameBytes)
		r.Route.WorkingServices = limitNames(r.Route.WorkingServices)
		r.Route.BGPPeers = limitList(r.Route.BGPPeers)
		r.Route.Clients = min(max(r.Route.Clients, 0), maxClientsInReport)
	}
	if r.Spread != nil {
		r.Spread.normalize()
	}
	if r.Misdirected != nil {
		r.Misdirected.VIPs = limitList(r.Misdirected.VIPs)
	}
	r.Missing = limitList(r.Missing)
	r.Settings = limitList(r.Settings)
	r.SuspectTrackers = limitList(r.SuspectTrackers)
	r.Daemons = limitNames(r.Daemons)
	r.UsedServices = limitList(r.UsedServices)
	r.DefaultRoutes = limitList(r.DefaultRoutes)
	for i := range r.Missing {
		n := &r.Missing[i]
		n.Name = limitText(n.Name, maxNameBytes)
		n.Addr = limitText(n.Addr, maxNameBytes)
		n.State = limitText(n.State, maxNameBytes)
	}
	for i := range r.Settings {
		s := &r.Settings[i]
		s.Name = limitText(s.Name, maxNameBytes)
		s.Value = limitText(s.Value, maxShownValueBytes)
		s.Digest = limitText(s.Digest, maxNameBytes)
	}
}

func limitNames(names []string) []string {
	names = limitList(names)
	for i, name := range names {
		names[i] = limitText(name, maxNameBytes)
	}
	return names
}

func limitList[T any](list []T) []T { return list[:min(len(list), maxEntriesInReport)] }

// limitText returns text as one printable line of at most limit bytes. A cut is marked.
func limitText(text string, limit int) string {
	text = printable.Line(strings.ReplaceAll(text, "\n", "; "), '?')
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len("...")], "") + "..."
}
