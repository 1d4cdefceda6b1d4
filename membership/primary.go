package membership

import (
	"encoding/binary"
	"math"
	"time"

	"saru/internal/primary"
)

// This file lets the share follow a database's primary (rule M10). Package primary has the rule. A
// director that may not serve by it is withdrawn, but not degraded, since that is a standby's normal state.

// primaryState holds the rule, and what the Core keeps for it.
type primaryState struct {
	rule primary.Rule
	// passedCheckBeganAt is when the tracker's last check began that passed.
	passedCheckBeganAt time.Duration
	// peerBuf is the buffer that mayServeAsPrimary reuses.
	peerBuf []primary.Peer
}

// A primaryReport is what a director with such a tracker announces.
type primaryReport struct {
	primary.Report
	// checkAgeMS is the time since the last check began that passed, rounded up.
	checkAgeMS uint32
}

// The flags that follow the term on the wire.
const (
	termFlagHolder = 1 << iota
	termFlagDemoted
)

func (p primaryReport) appendState(b []byte) []byte {
	return binary.BigEndian.AppendUint32(append(b, byte(p.State)), p.checkAgeMS)
}

func (p primaryReport) appendTerm(b []byte) []byte {
	var flags byte
	if p.IsHolder {
		flags |= termFlagHolder
	}
	if p.IsDemoted {
		flags |= termFlagDemoted
	}
	return append(binary.BigEndian.AppendUint32(b, p.Term), flags)
}

func (r *messageReader) readPrimaryState(p *primaryReport) {
	p.State = primary.State(r.Uint8())
	p.checkAgeMS = r.Uint32()
}

func (r *messageReader) readTerm(p *primaryReport) {
	p.HasTerm = true
	p.Term = r.Uint32()
	flags := r.Uint8()
	p.IsHolder = flags&termFlagHolder != 0
	p.IsDemoted = flags&termFlagDemoted != 0
}

// RestorePrimaryRecord continues with the record that an earlier process has stored. Call it before
// any other input, so that the first heartbeat has the term.
func (c *Core) RestorePrimaryRecord(record primary.Record) { c.primary.rule.Restore(record) }

// PrimaryRecord returns what the director must store, if its tracker for the primary has a result.
// The caller answers each change with NotePrimaryRecordStored.
func (c *Core) PrimaryRecord() (record primary.Record, hasResult bool) {
	return c.primary.rule.Record(), c.primaryStateOf(c.id) != primary.Untracked
}

// NotePrimaryRecordStored records that the attempt to store a result of PrimaryRecord has ended.
func (c *Core) NotePrimaryRecordStored(now time.Duration, record primary.Record, hasSucceeded bool) {
	c.beginInput(now)
	c.primary.rule.NoteStored(record, hasSucceeded)
	c.finishInput()
}

// SetPrimaryResult applies a result of the tracker that finds the primary. passedCheckBeganAt is when
// its last check began that passed.
func (c *Core) SetPrimaryResult(now time.Duration, result primary.Result, passedCheckBeganAt time.Duration) {
	c.beginInput(now)
	c.primary.rule.SetResult(now, result)
	c.primary.passedCheckBeganAt = passedCheckBeganAt
	c.finishInput()
}

// ForgetPrimary ends rule M10, because the share no longer has such a tracker.
func (c *Core) ForgetPrimary(now time.Duration) {
	c.beginInput(now)
	c.primary = primaryState{}
	c.finishInput()
}

// FollowsPrimary reports whether rule M10 applies.
func (c *Core) FollowsPrimary() bool { return c.primary.rule.Report() != primary.Report{} }

func (c *Core) ownPrimaryReport() primaryReport {
	report := primaryReport{Report: c.primary.rule.Report()}
	if report.State == primary.Primary {
		report.checkAgeMS = uint32(min((c.now-c.primary.passedCheckBeganAt).Milliseconds()+1, math.MaxUint32))
	}
	return report
}

func (c *Core) primaryReportOf(id NodeID) primary.Report {
	if id == c.id {
		return c.primary.rule.Report()
	}
	if p := c.peer(id); p != nil && p.isHeardDirector() {
		return p.heartbeat.primary.Report
	}
	return primary.Report{}
}

func (c *Core) primaryStateOf(id NodeID) primary.State { return c.primaryReportOf(id).State }

// mayServeAsPrimary applies rule M10 to what this node knows now.
func (c *Core) mayServeAsPrimary() bool {
	if !c.FollowsPrimary() {
		return true
	}
	s := primary.Situation{
		Peers:    c.primary.peerBuf[:0],
		HasShare: c.holder.HasOpen(),
		CanServe: c.state.isActive() && c.hasQuorum() && !c.health.trackers.hasClosingFailure,
	}
	if pin := c.operator.pin; pin.Node == c.id {
		s.MoveID = pin.Serial
	}
	for _, p := range c.peers {
		if !p.isHeardDirector() || c.isReplay(p) {
			continue
		}
		report := p.heartbeat.primary
		s.Peers = append(s.Peers, primary.Peer{
			Report: report.Report, HasShare: !p.heartbeat.Open.Empty(), IsVerified: c.isVerifiedAlive(p),
			// The peer's heartbeat is newer than the one that it echoes, however long it was on its way.
			CheckedAt: p.echoedHeartbeatSentAt - time.Duration(report.checkAgeMS)*time.Millisecond,
		})
	}
	c.primary.peerBuf = s.Peers
	mayServe := c.primary.rule.Decide(c.now, s)
	c.endPinOfPrimary()
	return mayServe
}

// endPinOfPrimary ends a pin as soon as its move is done or has become impossible. A pin only carries the
// operator's choice to a director. One that lasted would count again after the next failover.
func (c *Core) endPinOfPrimary() {
	pinned := c.operator.pin.Node
	isDone := pinned == c.id && c.holder.HasOpen()
	if isDone || !c.primaryStateOf(pinned).Passes() {
		c.setPin(0)
	}
}

// standingOfPrimary returns the standing that makes version 0.6.0, which reads no term, decide a conflict
// as package primary does. That version lets a ping node win, and then the later owner.
func (c *Core) standingOfPrimary() standing {
	if c.primary.rule.Record().Term > 0 {
		return standing{reachesPingNode: math.MaxUint8}
	}
	return standing{ownedSeconds: math.MaxUint32}
}
