package capacity

import (
	"context"
	"errors"
	"fmt"
	"runtime"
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
	// leadInPause lets syncd finish its work for the lead-in, and is too short to close the window.
	leadInPause = 50 * time.Millisecond
	// maxWindowPause is how long syncd may keep its window closed after directors have joined.
	maxWindowPause = 15 * time.Second
	idleSeconds    = 4
	// maxRepeats is how many loads of a cell may be spoilt by an overload or an audit.
	maxRepeats = 4
)

var (
	errOverload = errors.New("the guest's processor was overloaded")
	errAudited  = errors.New("a pass of syncd's audit fell into the load")
)

// wait lets the directors run for the duration d, at the least cost to the emulator.
func (s *site) wait(d time.Duration) {
	s.wire.lock()
	defer s.wire.mu.Unlock()
	s.wire.runUntil(s.wire.now()+d, nil)
}

// record returns the usage during f, which runs with the wire's lock.
func (s *site) record(f func()) (usage, error) {
	// A thread that begins later has no real-time priority.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	s.wire.lock()
	defer s.wire.mu.Unlock()
	errPriority := raisePriority()
	start, errStart := s.readUsage()
	f()
	end, errEnd := s.readUsage()
	return end.since(start), errors.Join(errPriority, errStart, errEnd, s.wire.err)
}

func (s *site) recordWait(d time.Duration) (usage, error) {
	return s.record(func() { s.wire.runUntil(s.wire.now()+d, nil) })
}

// newGenerator plans connections that begin within span, at the given rate of the whole cluster.
func (s *site) newGenerator(kind Kind, rate int, span time.Duration, sampleSize int) *generator {
	directors := s.activeDirectors()
	n := int(float64(rate)*span.Seconds()) / directors * directors
	g := newGenerator(kind, s.nextConn, n, directors, span, sampleSize)
	g.sendsForeign = s.System.hasBuckets()
	g.handsOnForeign = s.System == Forward
	s.nextConn += uint32(n)
	return g
}

// play sends the generator's packets, and returns the usage until pause after the last.
func (s *site) play(g *generator, pause time.Duration) (usage, error) {
	return s.record(func() {
		w, send := s.wire, s.sendPacket
		w.load = g
		start := w.now()
		end := start + g.duration() + pause
		w.runUntil(end, func() time.Duration {
			if due, more := g.sendDue(w.now()-start, send); more {
				return start + due
			}
			return end
		})
	})
}

// openWindow makes syncd as busy as it would be after a lasting load. Otherwise a load's first
// connections would each get a record and a datagram.
func (s *site) openWindow() error {
	g := s.newGenerator(Short, leadInRate*s.activeDirectors(), s.leadInTime(), 0)
	g.sendsForeign = false
	_, err := s.play(g, leadInPause)
	return err
}

// keepSaruBusy sends as many packets as make saru count and sample them only at glances, which it does
// under any lasting load. Their handshakes take as long as those of kind, since saru would look more
// closely after a change.
func (s *site) keepSaruBusy(kind Kind, d time.Duration) error {
	if s.HasLongWindow {
		// The lead-in and such a load together do not fit between two passes of the audit.
		return nil
	}
	if kind == Long {
		kind = Slow
	}
	rate := busyRate
	if s.FastPath != "" {
		// saru does not see the two packets of six that take the fast path.
		rate = busyRate * 6 / 4
	}
	g := s.newGenerator(kind, rate*s.activeDirectors(), d, 0)
	g.sendsForeign = false
	_, err := s.play(g, 0)
	return err
}

// awaitWindow returns when syncd's window opens under load. It does not for some seconds after a
// director has joined.
func (s *site) awaitWindow(ctx context.Context) error {
	for deadline := s.wire.now() + maxWindowPause; s.wire.now() < deadline; s.wait(time.Second) {
		if _, err := s.play(s.newGenerator(Short, 2*minWindowRate*s.activeDirectors(), 100*time.Millisecond, 0), leadInPause); err != nil {
			return err
		}
		if st, err := s.readSyncd(ctx); err != nil || st.isWindowOpen {
			return err
		}
	}
	return fmt.Errorf("syncd's window is still closed after %v", maxWindowPause)
}

// warmUp makes the daemons allocate, and the kernel fill its caches. Then it measures the idle time.
func (s *site) warmUp(ctx context.Context) error {
	if _, err := s.play(s.newGenerator(Slow, s.guessRate(Slow, 0)/4, 50*time.Millisecond, 0), settleTime+expiryTime); err != nil {
		return err
	}
	if err := s.awaitQuietTime(ctx, idleSeconds*time.Second); err != nil {
		return err
	}
	s.findWorkers()
	seconds := make([]usage, idleSeconds)
	for i := range seconds {
		var err error
		if seconds[i], err = s.recordWait(time.Second); err != nil {
			return err
		}
	}
	s.idle = sumWithoutBusiest(seconds)
	if !s.System.hasDaemons() {
		return nil
	}
	if err := s.awaitWindow(ctx); err != nil {
		return err
	}
	// saru watches the first seconds of a load without a pause.
	err := s.keepSaruBusy(Slow, busyLeadInTime)
	s.wait(firstWatchTime)
	return err
}

// measureCell runs the loads of one cell. A failure is noted in the cell.
func (s *site) measureCell(ctx context.Context, kind Kind, wantedRate int, profile *profiler, say func(string)) Cell {
	cell, rate := Cell{Kind: kind, Rate: wantedRate}, wantedRate
	idleBusy := s.idle.busyFraction()
	if wantedRate == HighestRate {
		rate = s.guessRate(kind, idleBusy)
	}
	for repeats := 0; len(cell.Loads) < loadsPerCell; {
		load, err := s.measureLoad(ctx, kind, rate, profile)
		isOverload := errors.Is(err, errOverload) && wantedRate == HighestRate
		switch {
		case err == nil:
			say(load.summarize(kind))
			cell.Loads = append(cell.Loads, load)
			if wantedRate == HighestRate {
				rate = fitRate((load.Busy-idleBusy)*microsPerSecond/float64(rate), idleBusy)
			}
		case repeats < maxRepeats && (isOverload || errors.Is(err, errAudited)):
			say(fmt.Sprintf("%s at %d a second: %v", kind, rate, err))
			repeats++
			if isOverload {
				rate = rate * 5 / 6
			}
		default:
			cell.Error = fmt.Sprintf("at %d a second: %v", rate, err)
			say(fmt.Sprintf("%s FAILED %s", kind, cell.Error))
			return cell
		}
	}
	return cell
}

// measureLoad runs connections of one kind at the cluster's rate, until their entries are gone.
func (s *site) measureLoad(ctx context.Context, kind Kind, rate int, profile *profiler) (Load, error) {
	sampleSize := 0
	if kind != Short && s.System.hasDaemons() {
		sampleSize = min(8, 1+rate/s.activeDirectors()/200)
	}
	g := s.newGenerator(kind, rate, arrivalTime, sampleSize)
	// Some of the daemons' tasks recur each second, so a load lasts whole seconds.
	duration := roundUp(g.duration() + settleTime + expiryTime)
	leadIn := s.leadInTime() + leadInPause
	if !s.HasLongWindow {
		leadIn += busyLeadInTime + g.duration() - arrivalTime
	}
	if err := s.awaitQuietTime(ctx, leadIn+duration); err != nil {
		return Load{}, err
	}
	s.findWorkers()
	entries, errEntries := s.countEntries()
	before, errBefore := s.readState(ctx)
	if err := errors.Join(errEntries, errBefore); err != nil {
		return Load{}, err
	}
	if s.opensWindow(rate) {
		if err := errors.Join(s.keepSaruBusy(kind, busyLeadInTime), s.openWindow()); err != nil {
			return Load{}, err
		}
		// The records of the lead-in do not count.
		if before.syncdState, errBefore = s.readSyncd(ctx); errBefore != nil {
			return Load{}, errBefore
		}
	}

	r := recording{connections: len(g.starts), idle: s.idle, tables: 1}
	if s.System.usesKernelSync() {
		r.tables = s.Directors
	}
	var errActive, errExpiry error
	errEnable := profile.enable()
	r.active, errActive = s.play(g, settleTime)
	errDisable := profile.disable()
	if g.fellBehind {
		s.wait(expiryTime)
		return Load{}, errOverload
	}
	r.expiry, errExpiry = s.recordExpiry(duration-time.Duration(r.active.elapsed)*time.Microsecond, entries+sampleSize*s.Directors+r.connections/50)

	after, errAfter := s.readState(ctx)
	errSample := s.checkSampleMirrored(g)
	_, errClose := s.record(func() {
		g.closeSample(s.sendPacket)
		s.wire.moveFrames()
	})
	if err := errors.Join(errEnable, errActive, errDisable, errExpiry, errAfter, errSample, errClose, g.checkForwardedOnce()); err != nil {
		return Load{}, err
	}
	own := float64(r.connections / s.activeDirectors())
	load := Load{
		Rate: rate, Busy: s.idle.busyFraction() + r.guestTime()*float64(rate)/microsPerSecond,
		Cost: r.cost(), Fixed: r.fixedShare(s.Directors),
		Records: float64(after.records-before.records) / own, Datagrams: float64(after.datagrams-before.datagrams) / own,
	}
	if load.Busy > maxBusy {
		return load, errOverload
	}
	if kind == Short && s.opensWindow(rate) && load.Records > maxBriefRecords {
		return load, fmt.Errorf("short connections made %.2f records each, so syncd's window was not open", load.Records)
	}
	return load, checkUndisturbed(before, after)
}

// maxBriefRecords is the number of records for each short connection above which a load fails. In a
// closed window each makes two. In an open one they need none, unless syncd has to wait for the
// processor while it holds them, which has made up to 0.02.
const maxBriefRecords = 0.05

func roundUp(d time.Duration) time.Duration { return (d + time.Second - 1).Truncate(time.Second) }

// recordExpiry waits for the duration d, and then until the kernels have no more entries than
// allowed, apart from those of saru's probes.
func (s *site) recordExpiry(d time.Duration, allowed int) (usage, error) {
	u, err := s.recordWait(d)
	for err == nil {
		var entries int
		if entries, err = s.countEntries(); err != nil || entries <= allowed+4*s.Directors*s.Directors {
			break
		}
		if u.elapsed > micros(maxExpiryTime) {
			return u, fmt.Errorf("%d entries have not expired after %v", entries-allowed, maxExpiryTime)
		}
		var more usage
		more, err = s.recordWait(time.Second)
		u = u.plus(1, more)
	}
	return u, err
}
