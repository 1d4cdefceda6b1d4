package prober

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/membership"
	"saru/partition"
)

const (
	// forwardingCheckInterval is the time between two rounds of probes of the master's forwarding.
	forwardingCheckInterval = time.Second
	// firstRoundPollInterval is how often a starting director looks for another that it can test.
	firstRoundPollInterval = 100 * time.Millisecond
	// staleReportTime is for how long a report may still blame the previous master.
	staleReportTime = 3 * time.Second
)

// A ForwardingCheck tests whether the master passes clients' packets on to this director, in mode
// forward. It sends the master a reset for a virtual IP, which must come back. The Monitor's probes
// cannot show that: they go to each director's own MAC, because a master forwards no other frame of
// a director.
//
// While the test fails, this director takes no buckets unless it is the master (rule M11 of
// docs/internals/protocol.md). The test needs no buckets, so the return costs no client.
//
// BUG(forwarding): A filter that drops only the probe leaves all clients to the master. Forwarded clients
// cannot disprove the test, because a director that starts, or has given its buckets away, gets none.
//
// BUG(forwarding): These need a filter on all directors' ports. A master that returns from a stall takes
// buckets before it has tested its successor, and keeps them until the test has failed. A master that then
// fails its own probes too is replaced only after up to 20 s. The connections that a drained master keeps for
// its own server get no packets, and its drain still waits for them.
type ForwardingCheck struct {
	Engine *engine.Engine
	// Monitor has share.probe, and the results of the other probes.
	Monitor *Monitor
	// Settings, CommonVIPs, LosesOwnPackets and ReportOf are as in Config.
	Settings        func() *settings.Share
	CommonVIPs      func(context.Context) []netip.Prefix
	LosesOwnPackets func() bool
	ReportOf        func(name string) *verdict.Report

	// vips is the last result of CommonVIPs.
	vips []netip.Prefix
	// divider was built from settings.
	settings *settings.Share
	divider  *partition.Divider

	watch     proberules.ForwardingWatch
	startedAt time.Time
	// announced and reported are what the engine was told last.
	announced membership.Forwarding
	reported  fault.Fault
	// lastLedByOtherAt is when this director was last seen not to be the master.
	lastLedByOtherAt time.Time
}

// Run probes until ctx ends.
func (c *ForwardingCheck) Run(ctx context.Context) error {
	c.startedAt = time.Now()
	c.announce(ctx, membership.ForwardingFails)
	hasResult := false
	for ctx.Err() == nil {
		snap, err := c.Engine.Snapshot(ctx)
		if err != nil {
			break // The call fails only when ctx has ended.
		}
		master := findMasterToTest(&snap)
		if master == nil && !hasResult {
			task.Pause(ctx, firstRoundPollInterval)
			continue
		}
		hasResult = true
		if master != nil && c.testAndAct(ctx, &snap, master) != nil {
			break
		}
		if master == nil || !c.watch.IsDoubted() {
			task.AwaitNextPeriod(ctx, forwardingCheckInterval)
		}
	}
	return nil
}

// findMasterToTest returns the master, which may be this director, or nil. While all directors start, it
// returns the first other one by name, so that the first assignment need not wait for a test.
func findMasterToTest(snap *membership.Snapshot) (found *membership.MemberInfo) {
	for i := range snap.Members {
		m := &snap.Members[i]
		isLikely := snap.Master == "" && i > 0 && m.Heard && m.State == membership.Joining.String() && m.Role == "director"
		if m.Name == snap.Master && m.Name != "" || isLikely && (found == nil || m.Name < found.Name) {
			found = m
		}
	}
	return found
}

// testAndAct makes one round. It fails only when ctx has ended.
func (c *ForwardingCheck) testAndAct(ctx context.Context, snap *membership.Snapshot, master *membership.MemberInfo) error {
	isMaster := master == &snap.Members[0]
	round := proberules.ForwardingRound{
		Master: master.Name, BeganAt: time.Since(c.startedAt), NeedsBuckets: !isMaster && master.Forwarding == membership.ForwardingUnknown,
		IsJoining: snap.State == membership.Joining,
	}
	if !c.Monitor.IsProbing() {
		c.watch = proberules.ForwardingWatch{}
	} else if !isMaster && master.MACs.Clients != [6]byte{} {
		c.vips = c.CommonVIPs(ctx)
		round.Result = c.sendRound(master.MACs.Clients, snap.Open, snap.Rest, round.NeedsBuckets)
	}
	round.EndedAt = time.Since(c.startedAt)
	round.LosesOwnPackets = c.LosesOwnPackets()
	if round.Result == proberules.RoundLost {
		after, err := c.Engine.Snapshot(ctx)
		if err != nil {
			return err
		}
		if !round.IsJoining && isLossExplained(&after, &round) {
			round.Result = proberules.RoundUntested
		}
		snap = &after
	}
	c.watch.Add(round)

	// A master that fails its own probes is blamed only by comparison with a director that has buckets.
	isMasterReady := master.State == membership.Ready.String()
	mayGiveWay := c.Monitor.mayGiveShareAway.Load() && !(isMasterReady && c.Monitor.failsDirectProbes(master.Name))
	// One lost round is too little to move clients, and enough not to take any.
	if mayGiveWay && (c.watch.IsBroken() || c.watch.IsDoubted() && snap.Assigned.Empty()) {
		c.announce(ctx, membership.ForwardingFails)
	} else {
		c.announce(ctx, membership.ForwardingWorks)
	}
	if f := c.describeFault(snap, master.Name, mayGiveWay && round.NeedsBuckets && isMasterReady); f != c.reported {
		c.reported = f
		c.Engine.SetFault(ctx, f)
	}
	if !isMaster {
		c.lastLedByOtherAt = time.Now()
		return nil
	}
	return c.resignForRelease(ctx, snap.Members[1:])
}

// isLossExplained reports whether a lost round shows nothing about forwarding, because the master
// may be dead, or a link is at fault. The protocol deals with those. after is the state at the round's end.
func isLossExplained(after *membership.Snapshot, round *proberules.ForwardingRound) bool {
	i := slices.IndexFunc(after.Members, func(m membership.MemberInfo) bool { return m.Name == round.Master })
	if i < 0 || after.Master != round.Master && after.Master != "" {
		return true
	}
	master := &after.Members[i]
	wasSilent := !master.Heard || master.Silent >= (round.EndedAt-round.BeganAt)/2
	isLinkAtFault := master.HasPoorLink || master.MissesThisNode || master.IsAcrossSplit || after.Members[0].HasPoorLink
	hasLostBuckets := round.NeedsBuckets && after.Open.Empty()
	return wasSilent || isLinkAtFault || hasLostBuckets
}

func (c *ForwardingCheck) announce(ctx context.Context, f membership.Forwarding) {
	if f != c.announced {
		c.announced = f
		// The call fails only when ctx has ended.
		_ = c.Engine.WithCore(ctx, func(core *membership.Core, now time.Duration) { core.SetForwarding(now, f) })
	}
}

// describeFault returns the fault, which has no message if there is none. mustDegrade is for a master of
// release 0.6.0, which takes buckets only from a director that is less fit than itself.
func (c *ForwardingCheck) describeFault(snap *membership.Snapshot, master string, mustDegrade bool) fault.Fault {
	f := fault.Fault{Source: fault.SourceForwarding}
	if !c.watch.IsBroken() {
		return f
	}
	f.Impact = "the clients of " + snap.Members[0].Name + " get nothing"
	// After the repair, the buckets return sooner than the others fetch the next report.
	f.FailsClients = !c.watch.IsOnTrial() && !snap.Open.Empty()
	f.Message = fmt.Sprintf("the master %s does not pass packets on to it", master)
	f.Remedy = fmt.Sprintf("let the switch or hypervisor accept any source address from %s, and pass resets to TCP port %d between the directors; check the log of %[1]s", master, discardPort)
	switch {
	case mustDegrade && c.watch.IsOnTrial():
		f.Harm = fault.HarmPast
	case mustDegrade:
		f.Harm = fault.HarmTotal
	}
	return f
}

// resignForRelease gives up the lead if a director of release 0.6.0 gets nothing forwarded. That release
// keeps its buckets, and can serve them only as the master.
func (c *ForwardingCheck) resignForRelease(ctx context.Context, peers []membership.MemberInfo) error {
	isUnforwarded := func(m membership.MemberInfo) bool {
		if m.Forwarding != membership.ForwardingUnknown || m.Open == 0 {
			return false
		}
		r := c.ReportOf(m.Name)
		return r != nil && r.HasFault(fault.SourceForwarding)
	}
	if time.Since(c.lastLedByOtherAt) < staleReportTime || !c.Monitor.mayGiveShareAway.Load() || !slices.ContainsFunc(peers, isUnforwarded) {
		return nil
	}
	return c.Engine.WithCore(ctx, (*membership.Core).Resign)
}
