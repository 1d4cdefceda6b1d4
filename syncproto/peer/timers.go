package peer

import (
	"context"
	"math"
	"time"
)

// runTimers runs the session's timers: heartbeats, NACKs, pulls, and the end of joining.
func (s *Session) runTimers(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.wakeup:
		case <-timer.C:
		case <-s.earlyHeartbeat.C:
		}
		next := s.runDueTasks(ctx, time.Now())
		timer.Reset(time.Until(next))
	}
}

// runDueTasks sends the heartbeat and the NACKs that are due, and starts the pulls, repairs
// and comparisons of services that are. It returns when something is due next.
func (s *Session) runDueTasks(ctx context.Context, now time.Time) time.Time {
	next := s.sendHeartbeatIfDue(now)
	next = earlier(next, s.sendNACKs(now))
	next = earlier(next, s.startPulls(ctx, now))
	next = earlier(next, s.startRepairs(ctx, now))
	next = earlier(next, s.announceServices(now))
	next = earlier(next, s.startServicesFetches(ctx, now))
	s.failCatchUpsWithSilentPeers(now)
	s.forgetSilentPeers(now)
	if !s.finishJoin(now) {
		next = earlier(next, now.Add(heartbeatInterval))
	}
	return next
}

// earlier returns the earlier of two times. A zero time counts as never.
func earlier(a, b time.Time) time.Time {
	if b.IsZero() || (!a.IsZero() && a.Before(b)) {
		return a
	}
	return b
}

// scheduleEarlyHeartbeat makes a heartbeat follow the records that were just sent, so that peers
// notice if the last datagram was lost. The next batch shows that too. So while batches follow
// each other steadily, the heartbeat waits until the next one is overdue. Otherwise a busy node
// would wake each peer twice for each batch.
func (s *Session) scheduleEarlyHeartbeat(now time.Time) {
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	at := now.Add(earlyHeartbeatDelay)
	if pause := now.Sub(s.lastRecordsSentAt); pause <= maxSteadyPause {
		at = at.Add(pause)
	}
	// A batch that is sent in several parts must not shorten the wait.
	if at.After(s.earlyHeartbeatAt) {
		s.setEarlyHeartbeatLocked(at, now)
	}
	s.lastRecordsSentAt = now
}

// setEarlyHeartbeatLocked needs ringMu.
func (s *Session) setEarlyHeartbeatLocked(at, now time.Time) {
	s.earlyHeartbeatAt = at
	s.earlyHeartbeat.Reset(at.Sub(now))
}

// sendHeartbeatIfDue sends a heartbeat if one is due, and returns when the next one is.
func (s *Session) sendHeartbeatIfDue(now time.Time) time.Time {
	s.ringMu.Lock()
	// Until earlyHeartbeatAt nothing is due for records: earlyHeartbeat wakes runTimers then.
	followsRecords := s.resendRing.highestSeq > s.seqAtLastHeartbeat && !s.earlyHeartbeatAt.After(now)
	s.ringMu.Unlock()

	s.mu.Lock()
	due := s.lastHeartbeatAt.Add(heartbeatInterval)
	if followsRecords {
		due = now
	}
	if s.heartbeatRequested || s.wantPeerHeartbeats {
		due = earlier(due, s.lastHeartbeatAt.Add(earlyHeartbeatDelay))
	}
	if due.After(now) {
		s.mu.Unlock()
		return due
	}
	wantHeartbeats := s.wantPeerHeartbeats
	question := s.nextQuestionLocked(now)
	answers := s.takeAnswersLocked()
	paths := s.pathReportsLocked(now)
	s.lastHeartbeatAt = now
	s.heartbeatRequested = false
	s.wantPeerHeartbeats = false
	horizon, digest := s.ownDigestSums[0].horizon, s.ownDigestSums[0].sum
	s.mu.Unlock()

	// Read the highest sequence number after the question, so that it covers all records sent
	// before the question was asked.
	s.ringMu.Lock()
	highest := s.resendRing.highestSeq
	lowest := s.resendRing.lowestSeq()
	sent := s.recordsSent
	s.ringMu.Unlock()
	s.seqAtLastHeartbeat = highest
	hb := heartbeat{
		incarnation: s.incarnation, highestSeq: highest, lowestResendableSeq: lowest, clock: s.cfg.Clock.Now(),
		digestHorizon: horizon, digest: digest, connections: uint32(s.cfg.Len()),
		tcpPort: s.cfg.Transport.Port(), name: s.cfg.Node,
		version: protocolVersion, streamsServed: uint8(s.streamsServed.Load()), recordsPerSecond: s.measureSendRate(now, sent),
		questionID: question, answers: answers, pathReports: paths,
	}
	s.announcedConnCount.Store(hb.connections)
	if s.synced.Load() && s.NameConflict() == "" {
		hb.flags |= flagSynced
	}
	if s.isShedding.Load() {
		hb.flags |= flagShedding
	}
	if s.willAnnounceKernelEntries(now) {
		hb.flags |= flagAnnouncesKernelEntries
	}
	if wantHeartbeats || question != 0 || now.Sub(s.startedAt) < s.cfg.StartPeriod {
		hb.flags |= flagWantsHeartbeat
	}
	d, _ := s.sealer.Seal(nil, s.padForSizeProbe(hb.append(nil, s.ownID), now))
	s.broadcast([][]byte{d}, true)
	return now.Add(heartbeatInterval)
}

// measureSendRate returns the records sent per second, measured over a second or a little
// more. Only sendHeartbeatIfDue calls it.
func (s *Session) measureSendRate(now time.Time, sent uint64) uint32 {
	if d := now.Sub(s.rateSampledAt); d >= time.Second {
		s.lastRecordsPerSecond = uint32(min(uint64(float64(sent-s.recordsSentAtRateSample)/d.Seconds()), math.MaxUint32))
		s.rateSampledAt, s.recordsSentAtRateSample = now, sent
	}
	return s.lastRecordsPerSecond
}

// sendNACKs sends the NACKs that are due.
func (s *Session) sendNACKs(now time.Time) (next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.peers {
		if len(p.gaps.missing) == 0 || !p.isUp(now) {
			continue
		}
		if p.nextNACKAt.After(now) {
			next = earlier(next, p.nextNACKAt)
			continue
		}
		p.nextNACKAt = now.Add(p.nackInterval)
		p.nackInterval = min(2*p.nackInterval, maxNACKInterval)
		next = earlier(next, p.nextNACKAt)
		m := nack{bootID: p.bootID}
		for _, g := range p.gaps.missing {
			g.from = max(g.from, p.lowestResendableSeq)
			if g.from <= g.to && len(m.ranges) < maxNACKRanges {
				m.ranges = append(m.ranges, g)
			}
		}
		if len(m.ranges) > 0 {
			d, _ := s.sealer.Seal(nil, m.append(nil, s.ownID))
			s.handleSendError([][]byte{d}, s.cfg.Transport.SendTo([][]byte{d}, p.addr))
		}
	}
	return next
}

// signalPullEndedLocked wakes the goroutines that wait for a pull to end.
func (s *Session) signalPullEndedLocked() {
	close(s.pullEnded)
	s.pullEnded = make(chan struct{})
}

// forgetSilentPeers drops peers that are long silent or were renamed. It then chooses
// the datagram size for the live peers.
func (s *Session) forgetSilentPeers(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for node, p := range s.peers {
		if (now.Sub(p.lastHeardAt) > forgetPeerAfter || s.wasRenamedLocked(p, now)) && !p.pull.isRunning() {
			s.failCatchUpsLocked(p)
			delete(s.peers, node)
		}
	}
	s.chooseDatagramSizeLocked(now)
}

// forgetLongestSilentLocked makes room for a new peer, and reports false if no peer is silent.
func (s *Session) forgetLongestSilentLocked(now time.Time) bool {
	var oldest *peerState
	for _, p := range s.peers {
		if !p.isUp(now) && !p.pull.isRunning() && (oldest == nil || p.lastHeardAt.Before(oldest.lastHeardAt)) {
			oldest = p
		}
	}
	if oldest == nil {
		return false
	}
	s.failCatchUpsLocked(oldest)
	delete(s.peers, oldest.node)
	return true
}
