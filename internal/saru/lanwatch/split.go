package lanwatch

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/membership"
	"saru/partition/lan"
)

const (
	// askInterval is how often the known hosts are asked during a split.
	askInterval = 500 * time.Millisecond
	// The evidence is updated each surveyStep, and each firstSurveyStep during the first
	// askInterval. A director without any frames is fenced within a lease unless it has evidence.
	surveyStep, firstSurveyStep = 100 * time.Millisecond, 10 * time.Millisecond
	// tieFaultDelay is how long the evidence must be equal before that is reported. It begins so.
	tieFaultDelay = 3 * time.Second
)

// A SplitEngine is what a SplitWatcher needs of the engine. *engine.Engine is one.
type SplitEngine interface {
	// ReportLANEvidence passes the evidence on. It returns the members, beginning with this
	// director, and the MACs of all directors that were ever heard.
	ReportLANEvidence(ctx context.Context, e membership.LANEvidence, clientHost netip.Addr) ([]membership.MemberInfo, [][6]byte, error)
	SetFault(ctx context.Context, f fault.Fault)
}

// A SplitWatcher finds out whom this director hears on the clients' LAN while some directors'
// frames are missing there, and explains the outcome to the operator. The protocol compares the
// directors' evidence (rule H9 of docs/internals/protocol.md). At other times a SplitWatcher has no socket
// and sends nothing.
//
// Its evidence is not authenticated. It counts only during a split, which the sealed heartbeats
// show, and can at worst keep the share on the wrong side of it.
type SplitWatcher struct {
	Log    *slog.Logger
	Engine SplitEngine
	Device string
	VIPs   func() []netip.Prefix
	// Needed gets a value when the protocol begins to need evidence.
	Needed <-chan struct{}
	// FindHosts returns the hosts that are worth asking.
	FindHosts func() (routers, pingNodes, neighbours []netip.Addr)
	// OnSplitEnded is called when all frames arrive again.
	OnSplitEnded func()

	mu sync.Mutex
	// clientHosts has the hosts that have asked for a virtual address: clients, and their routers.
	clientHosts hostList
}

// NoteClientHost records that a host has asked for a virtual address. It does not allocate.
func (w *SplitWatcher) NoteClientHost(a netip.Addr) {
	if !a.IsUnspecified() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.clientHosts.add(a)
	}
}

// ListClientHosts returns the hosts that have asked for a virtual address, the latest first.
func (w *SplitWatcher) ListClientHosts() []netip.Addr {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.clientHosts.all()
}

// Run surveys the LAN whenever that is needed, until ctx ends.
func (w *SplitWatcher) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-w.Needed:
		}
		for isFirst := true; ; isFirst = false {
			err := w.surveyUntilSplitEnds(ctx)
			if err == nil {
				break
			}
			if isFirst {
				w.Log.Warn("cannot find out who is heard on the clients' LAN", "err", err)
			}
			if !task.Pause(ctx, askInterval) {
				return nil
			}
		}
		w.Engine.SetFault(ctx, fault.Fault{Source: fault.SourceLANSplit})
		w.OnSplitEnded()
	}
}

// surveyUntilSplitEnds returns nil when no evidence is needed any more, or ctx has ended.
func (w *SplitWatcher) surveyUntilSplitEnds(ctx context.Context) error {
	sockets, err := lan.OpenSurvey(w.Device, w.VIPs())
	if err != nil {
		return err
	}
	defer sockets.Close()
	s := splitSurvey{watcher: w, sockets: sockets}
	evidence, start := membership.HearsNobody, time.Now()
	for step := 0; ; step++ {
		var clientHost netip.Addr
		if own := w.ListClientHosts(); len(own) > 0 {
			// The hosts take turns, since a heartbeat names only one.
			clientHost = own[step%len(own)]
		}
		members, macs, err := w.Engine.ReportLANEvidence(ctx, evidence, clientHost)
		if err != nil || members[0].LAN.Evidence == membership.NoFramesMissing {
			return nil // The call fails only when ctx has ended.
		}
		now := time.Since(start)
		s.reportFault(ctx, now, members)
		s.askHosts(now, members)
		pause := surveyStep
		if now < askInterval {
			pause = firstSurveyStep
		}
		task.Pause(ctx, pause)
		now = time.Since(start)
		s.tally.setDirectors(macs)
		sockets.Read(func(seen lan.Sighting) { s.tally.add(now, seen) })
		evidence = s.tally.findEvidence(now, members[1:])
	}
}

// A splitSurvey is the state of a SplitWatcher during one split.
type splitSurvey struct {
	watcher *SplitWatcher
	sockets *lan.Survey
	tally   evidenceTally
	// peersClientHosts has the hosts that the other directors have named.
	peersClientHosts hostList
	// neighbours is the last list of neighbours that was not empty. The kernel forgets hosts that
	// do not answer.
	neighbours []netip.Addr
	nextAskAt  time.Duration
	// lastUntiedAt is when the sides' evidence last differed.
	lastUntiedAt  time.Duration
	reportedFault fault.Fault
}

// askHosts asks all known hosts if that is due, and at once those that a peer has newly named.
func (s *splitSurvey) askHosts(now time.Duration, members []membership.MemberInfo) {
	for _, m := range members[1:] {
		if a := m.LAN.ClientHost; m.Heard && a.IsValid() && s.peersClientHosts.add(a) {
			s.tally.clientSide = append(s.tally.clientSide, a)
			s.sockets.Ask(a)
		}
	}
	if now < s.nextAskAt {
		return
	}
	s.nextAskAt = now + askInterval
	s.sockets.ShowPresence()
	routers, pingNodes, neighbours := s.watcher.FindHosts()
	if len(neighbours) > 0 {
		s.neighbours = neighbours
	}
	s.tally.clientSide, s.tally.pingNodes = slices.Concat(routers, s.watcher.ListClientHosts(), s.peersClientHosts.all()), pingNodes
	if members[0].LAN.Evidence == membership.HearsAllDirectors {
		// Such a LAN may drop the heartbeats' frames for good, so its hosts are left in peace.
		return
	}
	hosts := slices.Concat(s.tally.clientSide, pingNodes, s.neighbours)
	slices.SortFunc(hosts, netip.Addr.Compare)
	for _, a := range slices.Compact(hosts) {
		s.sockets.Ask(a)
	}
}

func (s *splitSurvey) reportFault(ctx context.Context, now time.Duration, members []membership.MemberInfo) {
	f, isTie := describeSplit(members, s.watcher.Device)
	if f.Message != "" && lacksCarrier(s.watcher.Device) {
		f, isTie = fault.Fault{Source: fault.SourceLANSplit}, false
	}
	if !isTie {
		s.lastUntiedAt = now
	} else if now-s.lastUntiedAt < tieFaultDelay {
		return
	}
	if f.Message != s.reportedFault.Message {
		s.reportedFault = f
		s.watcher.Engine.SetFault(ctx, f)
	}
}
