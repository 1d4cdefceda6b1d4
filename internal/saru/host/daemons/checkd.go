package daemons

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	"saru/internal/base/limit"
	"saru/internal/base/task"
	checkdapi "saru/internal/checkd/api"
	"saru/internal/daemon/control"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
)

const (
	// checkdPollTimeout lets two polls of a hanging checkd take silenceTimeout.
	checkdPollTimeout = silenceTimeout / 2
	// maxCheckdStartTime is how long checkd may take to fetch its peers' verdicts and to write
	// its first table.
	maxCheckdStartTime = 10 * time.Second
)

// A CheckdMonitor polls the local checkd, and reports what checkd knows as faults.
type CheckdMonitor struct {
	*presence
	config Config
	client *control.Client
	// areConnsMirrored reports whether the share can move without losing connections.
	areConnsMirrored func() bool
	// summary is checkd's latest answer. It is nil while checkd is gone or has never answered.
	summary atomic.Pointer[checkdapi.Summary]

	// Only Run uses these fields.
	reporter reporter
	wasGone  bool
	// isStarting is true if checkd's latest answer said so. It outlasts unanswered polls, so that a
	// checkd that keeps crashing during its start counts as one long start.
	isStarting bool
	// isGivingShareAway is true while a stale table degrades the director.
	isGivingShareAway bool
}

// NewCheckdMonitor returns a CheckdMonitor. A stale table moves the share only if
// areConnsMirrored reports true.
func NewCheckdMonitor(c Config, areConnsMirrored func() bool) *CheckdMonitor {
	return &CheckdMonitor{
		presence: newPresence(&c, "checkd"), config: c, client: control.NewPollingClient(c.Socket),
		areConnsMirrored: areConnsMirrored, reporter: reporter{setFault: c.SetFault},
	}
}

// ConfigDigest identifies checkd's services and checks. It is "" while no checkd answers.
func (m *CheckdMonitor) ConfigDigest() string {
	if s := m.summary.Load(); s != nil {
		return s.ConfigDigest
	}
	return ""
}

// HasSilentPeers reports whether checkd misses the checkd of another director.
func (m *CheckdMonitor) HasSilentPeers() bool {
	s := m.summary.Load()
	return s != nil && s.SilentPeers.Count > 0
}

// ServicesWithoutServers returns the share's services that have no real server. isKnown is
// false unless checkd knows all services in IPVS.
func (m *CheckdMonitor) ServicesWithoutServers() (firstNames []string, count int, isKnown bool) {
	if s := m.summary.Load(); s != nil && s.OwnsAllServices {
		return s.EmptyServices.Names, s.EmptyServices.Count, true
	}
	return nil, 0, false
}

// ListUnservedAddrs returns the share's addresses at which no real server takes clients, although
// fail_open may have left them their weights.
func (m *CheckdMonitor) ListUnservedAddrs() []netip.Prefix {
	if s := m.summary.Load(); s != nil && s.OwnsAllServices {
		return s.UnservedAddrs
	}
	return nil
}

// CountServers returns the numbers of the share's real servers, or nil if checkd gives none.
func (m *CheckdMonitor) CountServers() *api.ServerCounts {
	s := m.summary.Load()
	if s == nil || s.ServerCount == 0 {
		return nil
	}
	return &api.ServerCounts{
		Total: s.ServerCount, Up: s.UpServerCount, Standby: s.StandbyServerCount,
		Down: s.DownServers.Count + s.MisconfiguredServers.Count, Drained: s.DrainedServers.Count,
	}
}

// Run polls until ctx ends.
func (m *CheckdMonitor) Run(ctx context.Context) error {
	defer m.client.Close()
	for {
		start := time.Now()
		s, err := m.fetchSummary(ctx)
		if ctx.Err() != nil {
			return nil
		}
		// If this process has run out of a resource, that shows nothing about checkd.
		if !limit.IsResourceExhausted(err) {
			m.handlePoll(ctx, start, time.Now(), s)
		}
		interval := pollInterval
		if s != nil && s.IsAskingPeers || s == nil && m.IsExpected() && !m.wasGone {
			interval = quickPollInterval
		}
		if time.Since(start) < interval && !task.AwaitNextPeriod(ctx, interval) {
			return nil
		}
	}
}

// handlePoll updates the faults after a poll. s is nil if checkd has not answered. The last
// summary stays valid until checkd counts as gone or has a new table, so that a restart changes
// nothing.
func (m *CheckdMonitor) handlePoll(ctx context.Context, start, now time.Time, s *checkdapi.Summary) {
	m.recordPoll(start, now, s != nil)
	isGone := m.isGone()
	if s != nil && !s.IsStarting || isGone || !m.IsExpected() {
		m.summary.Store(s)
	}
	if m.wasGone && s != nil {
		m.config.Log.Info("checkd answers again")
		m.config.Events.Add(eventlog.Event{Kind: eventlog.KindCheckd, Fault: fault.SourceCheckdState.String(), Text: "checkd answers again"})
	}
	m.wasGone = isGone
	if s != nil || !m.IsExpected() {
		m.isStarting = s != nil && s.IsStarting
	}

	var findings []finding
	var stale finding
	if last := m.summary.Load(); last != nil {
		findings, stale = findCheckdFaults(last), findKernelError(last)
	}
	if isGone {
		stale.Message, stale.Remedy = "checkd does not answer", m.remedyForAbsence()
	} else if m.isStarting {
		stale.Message = "checkd has not finished its start"
		stale.Remedy = "see checkd's log if this lasts"
		stale.delay = maxCheckdStartTime
	}
	// A stale table harms clients only if a server fails, but a move without syncd ends
	// connections for certain. A share that has left stays away, for the same reason.
	m.isGivingShareAway = stale.IsActive() && len(m.config.listIPVSAddrs()) > 0 && (m.isGivingShareAway || m.areConnsMirrored())
	if stale.IsActive() {
		stale.Source, stale.Impact = fault.SourceCheckdState, "a real server that fails would keep getting clients"
		if m.isGivingShareAway {
			stale.Harm = fault.HarmLasting
		}
		findings = append(findings, stale)
	}
	m.reporter.update(ctx, now, findings)
}

// fetchSummary asks checkd for its summary. It returns nil with an error.
func (m *CheckdMonitor) fetchSummary(ctx context.Context) (*checkdapi.Summary, error) {
	ctx, cancel := context.WithTimeout(ctx, checkdPollTimeout)
	defer cancel()
	s := new(checkdapi.Summary)
	request := checkdapi.SummaryRequest{Addresses: m.config.listIPVSAddrs()}
	if m.config.OtherAddrs != nil {
		request.Others = m.config.OtherAddrs()
	}
	err := m.client.Post(ctx, "/summary", request, s)
	if control.IsUnknownRoute(err) {
		err = m.fetchClusterStatus(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// fetchClusterStatus fills in what a checkd of version 0.2.0 can tell without listing all its
// servers. Package services then finds the services without servers in IPVS.
func (m *CheckdMonitor) fetchClusterStatus(ctx context.Context, s *checkdapi.Summary) error {
	var status struct {
		Config, Blind string
		Missing       []netip.AddrPort
		Peers         []struct {
			HasOtherConfig bool `json:"other_config"`
		}
	}
	err := m.client.Get(ctx, "/cluster", &status)
	s.ConfigDigest, s.UnreachableServersProblem = status.Config, status.Blind
	for _, at := range status.Missing {
		s.SilentPeers.Add(at.Addr().String)
	}
	for _, p := range status.Peers {
		s.HasPeerWithOtherConfig = s.HasPeerWithOtherConfig || p.HasOtherConfig
	}
	return err
}
