package prober

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/gossip"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/host/arp"
	"saru/internal/saru/host/ifcheck"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/membership"
	"saru/partition/nft"
)

// An Engine is what a Monitor needs of the engine. *engine.Engine is one.
type Engine interface {
	Snapshot(ctx context.Context) (membership.Snapshot, error)
	OpenBucketsByDirector(ctx context.Context) (all []membership.Holding, macs map[string][6]byte, mayHaveLostLAN bool, err error)
	SetFault(ctx context.Context, f fault.Fault)
	IsTrialCostly(ctx context.Context) (bool, error)
	PreventFailback(ctx context.Context) error
	CountDroppedMessages(ctx context.Context, why error, n uint64)
}

// A ClientWatcher knows what this director's clients have shown. *handshake.Watcher is one.
type ClientWatcher interface {
	Findings() *handshake.Findings
	WatchClosely()
	NoteAcceptedProbes([]netip.AddrPort)
}

// A ServerStarter runs the operator's programs, which may start the server that clients call.
// *notify.Notifier is one.
type ServerStarter interface {
	MayStartServer() bool
	IsStarting() bool
}

// A Config connects a Monitor to the rest of the director.
type Config struct {
	Log    *slog.Logger
	Events *eventlog.Log
	Engine Engine
	Gossip *gossip.Node
	// Settings returns the settings with the share's current plan.
	Settings func() *settings.Share
	// CommonVIPs returns the addresses that all directors have. Only these are probed.
	CommonVIPs func(context.Context) []netip.Prefix
	// ARP asks the hosts on share.interface.
	ARP *arp.Port
	// Services lists the services in IPVS.
	Services func() ([]services.VirtualService, error)
	// FilterStats reads the counters of the share's filter.
	FilterStats func() (nft.Stats, error)
	// Diagnose is called only while probes fail.
	Diagnose func(context.Context) Diagnosis
	// LacksBindAddr reports whether this director has lost the address of cluster.bind.
	LacksBindAddr func() bool
	// HasPoorLink reports whether this director's own link loses or delays packets.
	HasPoorLink func() bool
	// LosesOwnPackets gives proberules.Cluster.LosesOwnPackets, which needs less evidence.
	LosesOwnPackets func() bool
	Handshakes      ClientWatcher
	// IsReadingOutdated reports whether links or addresses may have changed since readAt.
	IsReadingOutdated func(readAt time.Time) bool
	// IsVirtual reports whether an address belongs to any share, and so may move away. It may be nil.
	IsVirtual func(netip.Addr) bool
	Programs  ServerStarter
	// NamedServices returns the servers on the directors, and IsTracked whether a tracker watches one's port.
	NamedServices func() []settings.Service
	IsTracked     func(settings.Service) bool
	// AreTrackersDeciding is track.Set.AreDeciding for the share.
	AreTrackersDeciding func(since time.Time) bool
	// ReportOf returns another director's report, or nil.
	ReportOf func(name string) *verdict.Report
}

const (
	// assessJitter is how much earlier than planned an assessment may run. It keeps a slightly
	// early one from skipping the once-a-second sample of buckets.
	assessJitter = 10 * time.Millisecond
	// diagnoseInterval is how often known causes are searched for while probes fail.
	diagnoseInterval = 2 * time.Second
	// maxSourceAddrs bounds the list of the addresses that directors probe from.
	maxSourceAddrs = 64
	// minBucketOpenSeconds is how long a director must have had a bucket before probes are
	// sent into it.
	minBucketOpenSeconds = 2
	// minBucketOpenSecondsForACK is how long a director must have had a bucket before ACK
	// probes are sent into it. Until then it may suppress its resets: see
	// settings.TCPResetDelayAfterMove.
	minBucketOpenSecondsForACK = int(settings.TCPResetDelayAfterMove/time.Second) + 1
)

// A Monitor probes the other directors, and assesses whether clients are answered through
// each. It is a task.
type Monitor struct {
	log                     *slog.Logger
	cfg                     Config
	ownName                 string
	paths                   []*probePath
	bucketHistoryByDirector map[string]*bucketHistory
	// settings has the plan under which the bucket histories were recorded.
	settings *settings.Share
	// commonVIPs are the addresses for which paths was made.
	commonVIPs []netip.Prefix
	startedAt  time.Time
	// bucketsSampledAt is when the directors' open buckets were last added to their histories.
	bucketsSampledAt time.Duration
	neighbours       neighbourMonitor
	reportTransport  *reportFrameTransport
	// packetsToOwnMAC is the filter's counter of packets to the own MAC, as last read.
	packetsToOwnMAC uint64
	// breaker decides from the probe results whether this director keeps its buckets.
	breaker proberules.CircuitBreaker
	// ownership replaces breaker in mode single.
	ownership ownership
	// named is the last result of Config.NamedServices.
	named  []settings.Service
	server ownServer
	// isOverloaded means that probes may be failing, and that a server or the conntrack table is full here.
	isOverloaded          bool
	serviceFaultBySubject map[string]delayedFault
	// failedServices words the services for which this director was last at fault, or is "" for all.
	failedServices string
	// excusedAt is when failed probes last had a reason not to count.
	excusedAt time.Duration
	// blamelessAt is when the probes last did not find this director at fault.
	blamelessAt time.Time
	// interfaceFault is the last fault of share.interface, as found at interfaceCheckedAt.
	interfaceFault     fault.Fault
	interfaceCheckedAt time.Duration
	interfaceChecker   ifcheck.Checker
	// checkByFurtherInterface has the like for the share's other interfaces.
	checkByFurtherInterface map[string]*interfaceCheck
	// faultyPathIndex is the index of the path on which this director was last at fault.
	faultyPathIndex int
	// causeLetters has the letters of the known causes that this director finds while any probes
	// fail.
	causeLetters string
	// diagnosedAt is when causeLetters was last updated.
	diagnosedAt time.Duration
	// gossipQueue holds the text of the latest reportSet until it is gossiped.
	gossipQueue chan string
	ready       chan struct{}
	// sendsProbes is false if this director only shows the results of the others.
	sendsProbes atomic.Bool
	// mayGiveShareAway lets failing probes reduce this director's share.
	mayGiveShareAway atomic.Bool
	// allowance is how much of its share this director may have now.
	allowance proberules.ShareAllowance

	mu sync.Mutex
	// lastSeenBySourceAddr has the source addresses of all directors' probes, each with the
	// time when it was last reported.
	lastSeenBySourceAddr map[netip.Addr]time.Duration
	// directorsWithoutBindAddr names the directors that have lost the address of cluster.bind.
	directorsWithoutBindAddr []string
	// statusByDirector has the result for each director.
	statusByDirector map[string]api.ProbeStatus
	// failsDirectlyByDirector is true where the probes fail without the router, and no client outranks them.
	failsDirectlyByDirector map[string]bool
	// failureLoggedByDirector has the directors whose present failure was logged.
	failureLoggedByDirector map[string]bool
	// outcomeCounts counts the probes by outcome.
	outcomeCounts map[string]uint64
}

// NewMonitor returns the Monitor of one share.
func NewMonitor(cfg Config) *Monitor {
	s := cfg.Settings()
	m := &Monitor{
		log: cfg.Log, cfg: cfg, ownName: s.NodeName, bucketHistoryByDirector: map[string]*bucketHistory{}, startedAt: time.Now(), ready: make(chan struct{}),
		neighbours: neighbourMonitor{port: cfg.ARP}, gossipQueue: make(chan string, 1),
		checkByFurtherInterface: map[string]*interfaceCheck{},
		lastSeenBySourceAddr:    map[netip.Addr]time.Duration{},
		statusByDirector:        map[string]api.ProbeStatus{}, failureLoggedByDirector: map[string]bool{}, outcomeCounts: map[string]uint64{},
		serviceFaultBySubject: map[string]delayedFault{},
	}
	m.SetMode(s.ProbeMode)
	m.makePaths(s, s.VIPs)
	return m
}

// makePaths makes the paths for probing the addresses common, without any results. Directors
// report on paths and services by position, so all must probe the same addresses.
func (m *Monitor) makePaths(s *settings.Share, common []netip.Prefix) {
	m.paths = nil
	m.commonVIPs = common
	m.faultyPathIndex = 0
	// Without a common address the paths stay, and only say why they send nothing.
	ofFamilies := common
	if len(common) == 0 {
		ofFamilies = s.VIPs
	}
	for _, is4 := range []bool{true, false} {
		if slices.ContainsFunc(ofFamilies, func(v netip.Prefix) bool { return v.Addr().Is4() == is4 }) {
			for _, routed := range []bool{false, true} {
				// In mode spread the router, and not a probe's bucket, chooses the director.
				if routed && s.Mode.DealsAddresses() {
					continue
				}
				p := newProbePath(s.NodeName, len(s.AllShareIDs), is4, routed)
				p.isReadingOutdated = m.cfg.IsReadingOutdated
				p.isVirtual = m.cfg.IsVirtual
				p.commonVIPs = common
				m.paths = append(m.paths, p)
			}
		}
	}
}

// listDirectPaths yields the paths without the router, with their indexes.
func (m *Monitor) listDirectPaths() iter.Seq2[int, *probePath] {
	return func(yield func(int, *probePath) bool) {
		for i, p := range m.paths {
			if !p.isViaRouter && !yield(i, p) {
				return
			}
		}
	}
}

// directPathOf returns the path without the router for the family of the path with that index. It has
// the targets even if only the other directors have a router.
func (m *Monitor) directPathOf(index int) *probePath {
	if m.paths[index].isViaRouter {
		return m.paths[index-1]
	}
	return m.paths[index]
}

func (m *Monitor) hasClients() bool {
	own := m.bucketHistoryByDirector[m.ownName]
	return own != nil && !own.openNow.Empty()
}

// SetMode applies share.probe.
func (m *Monitor) SetMode(mode string) {
	m.sendsProbes.Store(mode != settings.ProbeOff)
	m.mayGiveShareAway.Store(mode == settings.ProbeAndGiveShareAway)
}

// IsProbing reports whether this director sends probes.
func (m *Monitor) IsProbing() bool { return m.sendsProbes.Load() }

// Ready is closed when probing starts.
func (m *Monitor) Ready() <-chan struct{} { return m.ready }

func (m *Monitor) String() string { return "probes" }

func (m *Monitor) now() time.Duration { return time.Since(m.startedAt) }

// Run probes until ctx ends.
func (m *Monitor) Run(ctx context.Context) (err error) {
	// The interface existed a moment ago, so an error means that it is being recreated.
	if m.reportTransport, err = openReportFrameTransport(m.cfg.Settings()); err != nil {
		return fmt.Errorf("%w: %w", transport.ErrInterfaceRecreated, err)
	}
	defer func() { err = errors.Join(err, m.reportTransport.conn.Close()) }()
	var background sync.WaitGroup
	defer background.Wait()
	background.Go(func() { m.neighbours.run(ctx) })
	background.Go(func() { m.gossipReports(ctx) })
	close(m.ready)
	for next := time.Duration(0); ctx.Err() == nil; {
		if failed := m.sendDueProbes(ctx); failed || m.now() >= next {
			interval, err := m.assessAndUpdateAllowance(ctx)
			if err != nil {
				return nil // The call fails only when ctx has ended.
			}
			next = m.now() + task.UntilNextPeriod(interval)
			continue
		}
		due := next
		for _, p := range m.paths {
			due = min(due, p.scheduler.NextDueAt())
		}
		task.Pause(ctx, max(due-m.now(), 10*time.Millisecond))
	}
	return nil
}

// assessAndUpdateAllowance assesses all directors by all reports, and acts on this director's
// own assessment. It returns the time until the next evaluation.
func (m *Monitor) assessAndUpdateAllowance(ctx context.Context) (interval time.Duration, err error) {
	if err := m.sampleBuckets(ctx); err != nil {
		return 0, err
	}
	reportSets := m.exchangeReports(ctx)
	m.recordSourceAddrs(reportSets)
	m.recordLostBindAddrs(reportSets)
	m.observeServer(reportSets)
	assessments, own := m.assessAllDirectors(reportSets)
	m.updateOverload()
	m.noteAcceptedProbes()
	m.reportServiceFaults(ctx)
	m.reportWrongInterface(ctx)
	switch failing := m.updateStatuses(assessments, reportSets); {
	case !failing:
		m.causeLetters = ""
	case m.now()-m.diagnosedAt >= diagnoseInterval:
		m.causeLetters = m.cfg.Diagnose(ctx).causeLetters()
		m.diagnosedAt = m.now()
	}
	if m.settings.Mode.HasSingleOwner() {
		err := m.updateOwnerState(ctx, reportSets)
		return m.ownership.breaker.UpdateInterval(), err
	}
	m.reportServer(ctx, nil)
	interval = proberules.AssessInterval
	if m.mayLoseShareSoon(assessments[m.ownName]) {
		interval = proberules.UrgentAssessInterval
	}
	return interval, m.updateAllowance(ctx, own)
}
