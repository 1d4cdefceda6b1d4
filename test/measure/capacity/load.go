package capacity

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// finTimeout replaces IPVS's two minutes for a closed connection, so that every load
	// includes the expiry of its entries.
	finTimeout = time.Second
	// settleTime follows the last packet. It is well above syncd's default window.
	settleTime = 150 * time.Millisecond
	// expiryTime follows settleTime. It allows for the kernel's coarse timers.
	expiryTime = finTimeout + 100*time.Millisecond
	// maxExpiryTime bounds the wait for entries that last longer.
	maxExpiryTime = 6 * time.Second
	idleTime      = 2 * time.Second
	warmUpTime    = 260 * time.Millisecond
	maxTrials     = 5
)

// wait lets the directors run for the duration d, at the least cost to the emulator.
func (s *site) wait(d time.Duration) {
	s.wire.mu.Lock()
	defer s.wire.mu.Unlock()
	s.wire.runUntil(s.wire.now()+d, nil)
}

// record returns the usage during f, which runs with the wire's lock.
func (s *site) record(f func() error) (usage, error) {
	s.wire.mu.Lock()
	defer s.wire.mu.Unlock()
	errPriority := raisePriority()
	start, errStart := s.readUsage()
	err := f()
	end, errEnd := s.readUsage()
	return end.since(start), errors.Join(errPriority, errStart, err, errEnd, s.wire.err)
}

func (s *site) recordWait(d time.Duration) (usage, error) {
	return s.record(func() error { s.wire.runUntil(s.wire.now()+d, nil); return nil })
}

// measureIdle must precede the loads.
func (s *site) measureIdle(ctx context.Context) (err error) {
	// The first connections make the daemons allocate, and the kernel fill its caches.
	g := s.newGenerator(Slow, 130, warmUpTime, 0)
	if _, err := s.record(func() error { _, err := s.play(g, 0, warmUpTime); return err }); err != nil {
		return fmt.Errorf("warm-up: %w", err)
	}
	s.wait(settleTime + expiryTime)
	if err := s.awaitQuietTime(ctx, idleTime); err != nil {
		return err
	}
	s.findWorkers()
	s.idle, err = s.recordWait(idleTime)
	return err
}

func (s *site) newGenerator(kind Kind, n int, span time.Duration, sampleSize int) *generator {
	g := newGenerator(kind, s.nextConn, n, span, sampleSize)
	s.nextConn += uint32(n)
	return g
}

// play sends the generator's packets, and returns what was observed from the end of leadIn to that
// of span. The caller holds the wire's lock.
func (s *site) play(g *generator, leadIn, span time.Duration) (steadyState, error) {
	w, send := s.wire, s.sendPacket
	w.load = g
	start, lifetime := w.now(), g.script[len(g.script)-1].at
	end := start + span + lifetime
	sendDue := func() time.Duration {
		if due, more := g.sendDue(w.now()-start, send); more {
			return start + due
		}
		return end
	}
	w.runUntil(start+leadIn, sendDue)
	from, errFrom := s.readUsage()
	sentBefore := g.sent
	w.runUntil(start+span, sendDue)
	to, errTo := s.readUsage()
	steady := steadyState{to.since(from), float64(g.sent-sentBefore) / float64(len(g.script))}
	w.runUntil(end, sendDue)
	sendDue()
	w.moveFrames()
	return steady, errors.Join(errFrom, errTo)
}

// measureLoad measures one cell. A failure is also noted in the cell.
func (s *site) measureLoad(ctx context.Context, load Load, profile *profiler, say func(string)) Cell {
	cell := Cell{Kind: load.Kind, Rate: load.Rate, AtSaturation: load.Rate == Saturation}
	if cell.AtSaturation {
		cell.Rate = s.guessSaturation(load.Kind, s.idle.busyFraction())
	}
	for attempt := 1; ; attempt++ {
		if err := s.measureCell(ctx, &cell, profile); err != nil {
			cell.Error = err.Error()
			return cell
		}
		if !cell.missesSaturation() {
			return cell
		}
		miss := fmt.Sprintf("%d a second keep the processor %.0f %% busy", cell.Rate, 100*cell.Busy)
		if attempt == maxTrials {
			cell.Error = "found no saturation: " + miss
			return cell
		}
		say(fmt.Sprintf("%s: %s", cell.Kind, miss))
		cell.Rate = adjustRate(cell.Rate, cell.Busy, s.idle.busyFraction())
	}
}

func (c *Cell) missesSaturation() bool {
	return c.AtSaturation && (c.Busy < minBusy || c.Busy > maxBusy)
}

// measureCell runs the cell's kind at its rate, and fills in what was observed.
func (s *site) measureCell(ctx context.Context, cell *Cell, profile *profiler) error {
	leadIn, span := planLoad(cell.Kind, cell.Rate)
	n := int(float64(cell.Rate) * span.Seconds())
	sampleSize := 0
	if cell.Kind != Short && s.System.HasDaemons() {
		sampleSize = min(8, 1+n/100)
	}
	g := s.newGenerator(cell.Kind, n, span, sampleSize)
	if err := s.awaitQuietTime(ctx, roundUp(span+cell.Kind.lifetime()+settleTime+expiryTime)); err != nil {
		return err
	}
	s.findWorkers()
	before, errBefore := s.readStates(ctx)
	entries, errEntries := s.countEntries()
	if err := errors.Join(errBefore, errEntries, profile.enable()); err != nil {
		return err
	}

	r := recording{connections: n, span: micros(span), idle: s.idle}
	var errActive, errExpiry error
	forwarded, sent := make([]int, s.Directors), 0
	r.active, errActive = s.record(func() (err error) {
		for _, p := range s.ports {
			p.forwarded, p.sent = 0, 0
		}
		r.steady, err = s.play(g, leadIn, span)
		s.wire.runUntil(s.wire.now()+settleTime, nil)
		for i := range forwarded {
			forwarded[i], sent = s.ports[i].forwarded, sent+s.ports[i].sent
		}
		return err
	})
	errProfile := profile.disable()
	if cell.Busy = r.steady.busyFraction(); g.fellBehind {
		cell.Busy = 1
	}
	if g.fellBehind || cell.missesSaturation() {
		s.wait(expiryTime)
		return errors.Join(errActive, errProfile)
	}
	active := time.Duration(r.active.elapsed) * time.Microsecond
	r.expiry, cell.EntriesLeft, errExpiry = s.recordExpiry(roundUp(active+expiryTime)-active, entries+sampleSize*s.Directors+n/50)

	after, errAfter := s.readStates(ctx)
	errSample := s.checkSampleMirrored(g)
	_, errForwarded := s.record(func() error {
		g.closeSample(s.sendPacket)
		s.wire.moveFrames()
		return g.checkForwardedOnce()
	})
	if err := errors.Join(errActive, errProfile, errExpiry, errAfter, errSample, errForwarded); err != nil {
		return err
	}
	if s.System.usesKernelSync() {
		// The master sync thread sends all frames that are not the clients'.
		after[0].datagrams = uint64(sent)
	}
	cell.fill(r, forwarded, before, after)
	return checkUndisturbed(before, after)
}

func roundUp(d time.Duration) time.Duration { return (d + time.Second - 1).Truncate(time.Second) }

// recordExpiry waits for the duration d, and then until the kernels have no more entries than allowed, apart from those of
// saru's probes. It returns how many more there were in the end.
func (s *site) recordExpiry(d time.Duration, allowed int) (u usage, left int, err error) {
	if u, err = s.recordWait(d); err != nil {
		return u, 0, err
	}
	for {
		entries, err := s.countEntries()
		left = max(0, entries-allowed-4*s.Directors*s.Directors)
		if err != nil || left == 0 || u.elapsed > micros(maxExpiryTime) {
			return u, left, err
		}
		more, err := s.recordWait(time.Second)
		if err != nil {
			return u, left, err
		}
		u = u.plus(1, more)
	}
}

// measurePacketTime returns the first director's time for a packet, in microseconds.
func (s *site) measurePacketTime() (float64, error) {
	const n = 60
	g := s.newGenerator(Long, n, time.Second, 0)
	u, err := s.record(func() error {
		// One burst lasts too short for other work to matter.
		s.wire.load = g
		for index, packet := range g.script {
			for i := range uint32(n) {
				s.sendPacket(g.first+i, index, packet)
			}
		}
		s.wire.moveFrames()
		return g.checkForwardedOnce()
	})
	return u.directors[0].Packets / float64(n*len(g.script)), err
}

// measureCardTime returns the time for a frame that the kernel discards at once, in
// microseconds. That is the tap's part of each packet, which stands for a card's driver.
func (s *site) measureCardTime() (float64, error) {
	const n = 500
	u, err := s.record(func() error {
		for range n {
			s.wire.sendPacket(s.ports[:1], sharedMAC, 0, 1, scripts[Short][1])
		}
		return nil
	})
	return u.directors[0].Packets / n, err
}
