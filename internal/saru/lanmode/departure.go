package lanmode

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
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
	result := make(chan error, 1)
	go func() { result <- giveShareAway() }()
	// The silence begins to count while the buckets are still moving.
	for len(result) == 0 && task.Pause(ctx, departurePollInterval) {
		_, _, _ = d.look(ctx) // The next look reports a failure that lasts.
	}
	if err := <-result; err != nil {
		return err
	}
	for {
		switch progress, isLeaving, err := d.look(ctx); {
		case err != nil:
			return fmt.Errorf("drained, but saru cannot tell whether packets still come: %w", err)
		case !isLeaving:
			return errors.New("the drain was cancelled by 'saru undrain'")
		case progress == drain.IsComplete:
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
	d.isOver.Store(ctx.Err() == nil)
	d.mode.Engine.HoldLeave(false)
	<-ctx.Done()
	return nil
}

func (d *departure) awaitLastPacketOfStop(ctx context.Context) error {
	for {
		snap, err := d.mode.Engine.Snapshot(ctx)
		if err != nil || !engine.HasSuccessor(&snap) {
			return nil // The packets have nowhere else to go.
		}
		switch progress, _, err := d.look(ctx); {
		case err != nil:
			d.mode.Log.Warn("stopping without knowing whether packets still come", "err", err)
			return nil
		case progress == drain.IsComplete:
			return nil
		case progress == drain.IsStuck:
			return fmt.Errorf("stopped although %s, so clients are cut off; %s", d.describePackets(), remedyForStaleEntry)
		}
		task.Pause(ctx, departurePollInterval)
	}
}

// reportMisdirectedPackets keeps the fault and the report current, until ctx ends.
func (d *departure) reportMisdirectedPackets(ctx context.Context) error {
	defer d.end()
	for shown := ""; task.AwaitNextPeriod(ctx, time.Second); {
		_, _, _ = d.look(ctx) // A drain or a stop reports the error.
		packets := d.findLastingPackets()
		d.reported.Store(packets)
		f := fault.Fault{Source: fault.SourceRouters, Subject: fault.SubjectMisdirected}
		if packets != nil {
			f.Impact = "its shutdown would cut clients off"
			f.Message = "it is drained, but " + describeMisdirected(packets)
			f.Remedy = remedyForStaleEntry
		}
		if f.Message != shown {
			shown = f.Message
			d.mode.Engine.SetFault(ctx, f)
			d.mode.Reports.RequestRenewal()
		}
	}
	return nil
}

// look reads the packets that have come, and returns the progress of the drain or stop. isLeaving is false
// if there is neither.
func (d *departure) look(ctx context.Context) (_ drain.Progress, isLeaving bool, err error) {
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
	wait := drain.Wait{BeganAt: d.beganAt, Linger: quietTime, IsStopping: e.IsShuttingDown()}
	return wait.Judge(now, d.senders.LastPacketAt(), false), true, err
}

func (d *departure) beginLocked(ctx context.Context) error {
	m := d.mode
	directors, err := m.Engine.MACsByDirector(ctx)
	if err != nil {
		return err
	}
	d.arrivals, err = drain.OpenArrivals(m.Settings.Start.Interface, m.Settings.VIPs(), slices.Collect(maps.Values(directors)))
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

// findLastingPackets returns nil unless packets keep arriving.
func (d *departure) findLastingPackets() *verdict.Misdirected {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.senders.IsLasting(time.Now()) {
		return nil
	}
	return d.senders.Describe()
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
