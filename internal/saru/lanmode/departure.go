package lanmode

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/base/printable"
	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/mode/drain"
	"saru/internal/saru/verdict"
	"saru/membership"
)

const (
	// quietTime is for how long no client's packet must have come before a drain or a stop ends.
	quietTime = time.Second
	// departurePollInterval is how often a drain or a stop looks for packets.
	departurePollInterval = 50 * time.Millisecond
	// reportFetchTime is how long the other directors may take to fetch a changed report.
	reportFetchTime = 2 * time.Second

	remedyForStaleEntry = "clear or correct that host's ARP or neighbour entry, and let it accept gratuitous ARP"
)

// A departure watches the clients' packets that still come to a director that is drained or stops, in
// modes forward and spread. Package drain has the rules.
type departure struct {
	mode *Mode
	// isOver is set once a stop has waited for the last packet. stopError then says why it gave up, if it did.
	isOver    atomic.Bool
	stopError error
	// reported is set while the packets are worth an alarm.
	reported atomic.Pointer[verdict.Misdirected]

	mu sync.Mutex
	// arrivals is open since beganAt, when the director ceased to answer for the virtual IPs, or is nil.
	arrivals *drain.Arrivals
	beganAt  time.Time
	senders  drain.Senders
	// faultMessage is that of the current fault. withdrawnAt is when reported last became nil.
	faultMessage string
	withdrawnAt  time.Time
	// fastPathPackets is the fast path's count at the last look.
	fastPathPackets uint64
}

func (d *departure) tasks() []task.Task {
	d.mode.Engine.HoldLeave(true)
	return []task.Task{
		task.Func{Name: "misdirected packets", Do: d.reportMisdirectedPackets},
		task.Func{Name: "last packets before a stop", Do: d.holdStop},
		task.Func{Name: "stranded clients", Do: (&strandedWatch{mode: d.mode}).run},
	}
}

// drain runs giveShareAway, and returns when that has ended and the clients' packets have too.
func (d *departure) drain(ctx context.Context, giveShareAway func() error) error {
	requestedAt := time.Now()
	result := make(chan error, 1)
	go func() { result <- giveShareAway() }()
	// The silence begins to count while the buckets are still moving.
	for len(result) == 0 && task.Pause(ctx, departurePollInterval) {
		_, _, _ = d.look(ctx, requestedAt) // The next look reports a failure that lasts.
	}
	if err := <-result; err != nil {
		return err
	}
	for {
		switch progress, isLeaving, err := d.look(ctx, requestedAt); {
		case err != nil:
			return fmt.Errorf("drained, but saru cannot tell whether packets still come: %w", err)
		case !isLeaving:
			return errors.New("the drain was cancelled by 'saru undrain'")
		case progress == drain.IsComplete:
			d.withdrawAlarm(ctx)
			return nil
		case progress == drain.IsStuck:
			return fmt.Errorf("drained, but %s, so a shutdown would cut clients off; %s", d.describePackets(), remedyForStaleEntry)
		}
		if !task.Pause(ctx, departurePollInterval) {
			return context.Cause(ctx)
		}
		if d.mode.Engine.AnswersForVIPs() {
			return errors.New("drained, but no other director can answer for the virtual IPs now; see 'saru status'")
		}
	}
}

// holdStop keeps a stopping director in the cluster until the clients' packets have ended.
func (d *departure) holdStop(ctx context.Context) error {
	if !task.Await(ctx, d.mode.stopRequested) {
		return nil
	}
	d.stopError = d.awaitLastPacketOfStop(ctx)
	d.mode.Engine.HoldLeave(false)
	<-ctx.Done()
	return nil
}

func (d *departure) awaitLastPacketOfStop(ctx context.Context) error {
	for requestedAt := time.Now(); ; {
		snap, err := d.mode.Engine.Snapshot(ctx)
		if err != nil || !engine.HasSuccessor(&snap) {
			return nil // The packets have nowhere else to go.
		}
		switch progress, _, err := d.look(ctx, requestedAt); {
		case err != nil:
			d.mode.Log.Warn("stopping without knowing whether packets still come", "err", err)
			return nil
		case progress == drain.IsComplete:
			// The others go by the last report that they have fetched.
			if withdrawnAt := d.withdrawAlarm(ctx); time.Since(withdrawnAt) >= reportFetchTime {
				d.isOver.Store(true)
				return nil
			}
		case progress == drain.IsStuck:
			d.isOver.Store(true)
			return fmt.Errorf("stopped although %s, so clients are cut off; %s", d.describePackets(), remedyForStaleEntry)
		}
		task.Pause(ctx, departurePollInterval)
	}
}

// reportMisdirectedPackets keeps the fault and the report current, until ctx ends.
func (d *departure) reportMisdirectedPackets(ctx context.Context) error {
	defer d.end()
	for task.AwaitNextPeriod(ctx, time.Second) {
		_, _, _ = d.look(ctx, time.Time{}) // A drain or a stop reports the error.
		d.mu.Lock()
		d.publishLocked(ctx)
		d.mu.Unlock()
	}
	return nil
}

// withdrawAlarm forgets the packets once a drain or a stop is complete. It returns when the last alarm ended.
func (d *departure) withdrawAlarm(ctx context.Context) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.senders = drain.Senders{}
	d.publishLocked(ctx)
	return d.withdrawnAt
}

func (d *departure) publishLocked(ctx context.Context) {
	f := fault.Fault{Source: fault.SourceRouters, Subject: fault.SubjectMisdirected}
	if d.senders.IsLasting(time.Now()) {
		packets := d.senders.Describe()
		d.reported.Store(packets)
		f.Impact = "its shutdown would cut clients off"
		f.Message = "it is drained, but " + describeMisdirected(packets)
		f.Remedy = remedyForStaleEntry
	} else if d.reported.Swap(nil) != nil {
		d.withdrawnAt = time.Now()
	}
	if f.Message != d.faultMessage {
		d.faultMessage = f.Message
		d.mode.Engine.SetFault(ctx, f)
		d.mode.Reports.RequestRenewal()
	}
}

// look reads the packets that have come, and returns the progress of the drain or stop. isLeaving is false
// if there is neither.
func (d *departure) look(ctx context.Context, requestedAt time.Time) (_ drain.Progress, isLeaving bool, err error) {
	e := d.mode.Engine
	d.mu.Lock()
	defer d.mu.Unlock()
	var isDrained bool
	if err := e.WithCore(ctx, func(c *membership.Core, _ time.Duration) { isDrained = c.Draining() }); err != nil {
		return drain.GoesOn, false, err
	}
	isLeaving = isDrained || e.IsShuttingDown()
	switch {
	case !isLeaving || e.AnswersForVIPs():
		d.endLocked()
		return drain.GoesOn, isLeaving, nil
	case d.arrivals == nil:
		return drain.GoesOn, true, d.beginLocked(ctx)
	}
	now := time.Now()
	err = d.readLocked(ctx, now)
	wait := drain.Wait{BeganAt: d.beganAt, RequestedAt: requestedAt, Linger: quietTime, IsStopping: e.IsShuttingDown()}
	return wait.Judge(now, d.senders.LastPacketAt(), false), true, err
}

func (d *departure) beginLocked(ctx context.Context) (err error) {
	m := d.mode
	d.arrivals, err = m.openClientArrivals(ctx, m.Settings.VIPs())
	d.beganAt = time.Now()
	d.fastPathPackets = m.FastPath.ReadStats().Packets
	return err
}

func (d *departure) readLocked(ctx context.Context, now time.Time) error {
	m := d.mode
	// XDP takes its packets away before any socket sees them. In mode forward it takes only those that the master sends.
	if n := m.FastPath.ReadStats().Packets; m.spread != nil && n != d.fastPathPackets {
		d.fastPathPackets = n
		d.senders.Note(now)
	}
	return m.readClientPackets(ctx, now, d.arrivals, &d.senders)
}

// openClientArrivals watches the packets of all senders but the directors and the ignored ones.
func (m *Mode) openClientArrivals(ctx context.Context, vips []netip.Prefix, ignored ...[6]byte) (*drain.Arrivals, error) {
	directors, err := m.Engine.MACsByDirector(ctx)
	if err != nil {
		return nil, err
	}
	return drain.OpenArrivals(m.Settings.Start.Interface, vips, slices.AppendSeq(ignored, maps.Values(directors)))
}

// readClientPackets adds the packets that have arrived to senders, apart from the directors' own.
func (m *Mode) readClientPackets(ctx context.Context, now time.Time, from *drain.Arrivals, senders *drain.Senders) error {
	arrivals, err := from.Read()
	if len(arrivals) == 0 {
		return err
	}
	// A director may have joined since the socket was opened. The call fails only when ctx has ended.
	directors, _ := m.Engine.MACsByDirector(ctx)
	macs, probeSources := slices.Collect(maps.Values(directors)), m.Prober.ProbeSourceAddrs()
	// Without the subnets, every sender counts as a router.
	subnets, _ := m.clientLANs[0].Addrs()
	for _, a := range arrivals {
		if !slices.Contains(macs, a.Sender) && !slices.Contains(probeSources, a.Source) {
			senders.Add(now, a, subnets)
		}
	}
	return err
}

func (d *departure) describePackets() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return describeMisdirected(d.senders.Describe())
}

func describeMisdirected(p *verdict.Misdirected) string {
	if len(p.VIPs) == 0 {
		return "clients' packets still come to its MAC"
	}
	return fmt.Sprintf("%s still sends packets for %s to its MAC", describeSender(p), printable.JoinAbbreviated(printable.Strings(p.VIPs)))
}

func describeSender(p *verdict.Misdirected) string {
	if p.IsRouter {
		return "the router " + net.HardwareAddr(p.Sender[:]).String()
	}
	return "the host " + net.HardwareAddr(p.Sender[:]).String()
}

func (d *departure) end() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.endLocked()
}

func (d *departure) endLocked() {
	_ = d.arrivals.Close() // Nothing was written, so nothing can be lost.
	d.arrivals = nil
	d.senders = drain.Senders{}
}
