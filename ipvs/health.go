package ipvs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
)

const (
	// silentAfter is how long no heartbeat may come back before the capture
	// counts as degraded.
	silentAfter = 3 * time.Second
	// ahead is how long before its ping an entry is injected.
	ahead = time.Second
	// judgeEvery is how often the tap judges its health.
	judgeEvery = time.Second
)

// beats remembers when each heartbeat went out and the last came back.
type beats struct {
	entries []conntable.Connection
	ahead   int         // entries
	six     atomic.Bool // new entries are IPv6

	mu    sync.Mutex
	sent  []time.Time
	at    time.Time
	delay time.Duration
	err   error // first error since the last call of failure
}

func newBeats(rate int, refresh time.Duration) *beats {
	n := beatCount(rate, refresh)
	b := &beats{entries: make([]conntable.Connection, n), sent: make([]time.Time, n)}
	for i := range b.entries {
		b.entries[i] = beatEntry(i)
	}
	b.ahead = min(max(1, int(float64(rate)*ahead.Seconds())), n-1)
	return b
}

// renew returns entry i in the present address family. Only Tap.beat calls it.
func (b *beats) renew(i int) conntable.Connection {
	b.entries[i] = beatEntry(i)
	if b.six.Load() {
		b.entries[i] = beatEntry6(i)
	}
	return b.entries[i]
}

func (b *beats) out(i int, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.sent[i] = now
}

func (b *beats) back(i int, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.at = now
	if i < len(b.sent) && !b.sent[i].IsZero() {
		b.delay = now.Sub(b.sent[i])
	}
}

// failed records err, unless an earlier error is pending.
func (b *beats) failed(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err == nil {
		b.err = err
	}
}

// failure returns and clears the pending error.
func (b *beats) failure() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	err := b.err
	b.err = nil
	return err
}

func (b *beats) last() (time.Time, time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.at, b.delay
}

// beat sends the heartbeat. At each tick it pings the entry injected a second ago,
// deletes it, and injects another. The kernel makes the record while it sends the
// ping, so the deletion cannot overtake it. Each beat thus proves an injection, and
// few entries exist at a time. beat must not block on anything else, because
// captured records wait for it.
func (t *Tap) beat(ctx context.Context) {
	b := t.beats
	for i := range b.ahead {
		b.renew(i)
	}
	_, _, err := t.inj.inject(b.entries[:b.ahead])
	b.failed(err)
	tick := time.NewTicker(time.Second / time.Duration(t.cfg.BeatRate))
	defer tick.Stop()
	turn := make([]conntable.Connection, 2)
	for i := 0; ; i = (i + 1) % len(b.entries) {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		b.out(i, time.Now())
		err := t.pinger.ping(&b.entries[i])
		turn[0] = deletion(&b.entries[i])
		turn[1] = b.renew((i + b.ahead) % len(b.entries))
		_, _, ierr := t.inj.inject(turn)
		b.failed(errors.Join(err, ierr))
	}
}

// watch judges the heartbeat and tunes the refresh period. Unlike beat, it may
// block on the kernel's locks.
func (t *Tap) watch(ctx context.Context) {
	tick := time.NewTicker(judgeEvery)
	defer tick.Stop()
	t.excused = time.Now()
	tuned := time.Time{}
	for {
		var now time.Time
		select {
		case <-ctx.Done():
			return
		case now = <-tick.C:
		}
		t.judge(t.beats.failure())
		if t.cfg.RefreshPeriod == 0 && now.Sub(tuned) >= retuneEvery {
			t.beats.failed(t.retune())
			tuned = now
		}
	}
}

// judge decides whether capture works. trouble is the first error since its last
// call.
func (t *Tap) judge(trouble error) {
	reason, last := t.broken(), t.LastBeat()
	if time.Since(last) >= judgeEvery/2 && !t.chooseFamily() {
		t.excused = time.Now()
	}
	if t.excused.After(last) {
		last = t.excused
	}
	silent, stuck := time.Since(last), t.inj.trouble.Load()
	switch {
	case reason != "":
	case trouble != nil:
		reason = firstLine(trouble)
	case stuck != nil:
		reason = *stuck
	case silent >= silentAfter:
		from, to := beatNet, beatAddr
		if t.beats.six.Load() {
			from, to = beatNet6, beatAddr6
		}
		reason = fmt.Sprintf("for %d s no heartbeat from %v to %v came back; does a firewall drop them or the injected records on lo, or is %s down?",
			int(silent.Seconds()), from, to, t.cfg.Interface)
	}
	t.setProblem(reason)
	if reason != "" {
		t.ready()
	}
}

// chooseFamily moves the heartbeat to an address family that has a virtual service. IPVS
// sees a family's packets only while it has one (ip_vs_ctl.c, ip_vs_add_service). It
// reports whether heartbeats were due until now.
func (t *Tap) chooseFamily() (due bool) {
	services, err := t.client.Services()
	if err != nil {
		return true
	}
	if len(services) == 0 {
		t.ready()
		return false
	}
	six := !slices.ContainsFunc(services, func(s Service) bool { return s.Family == unix.AF_INET })
	return t.beats.six.Swap(six) == six
}

// firstLine returns the first of joined errors. The others usually repeat it.
func firstLine(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return line
}

// setProblem records why capture is degraded. An empty reason means that it works.
func (t *Tap) setProblem(reason string) {
	old := t.problem.Load()
	switch {
	case reason == "" && old != nil:
		t.problem.Store(nil)
		t.log.Info("capture works again", "was", *old)
	case reason != "":
		t.problem.Store(&reason)
		if old == nil {
			t.log.Warn("capture degraded", "reason", reason)
		}
	}
}

// forgetBeats deletes the heartbeat's entries from the kernel's table.
func (t *Tap) forgetBeats() {
	gone := make([]conntable.Connection, len(t.beats.entries))
	for i := range gone {
		gone[i] = deletion(&t.beats.entries[i])
	}
	_, _, err := t.inj.inject(gone)
	if err == nil {
		err = t.inj.settle(context.Background())
	}
	if err != nil {
		t.log.Debug("heartbeat entries are left to expire", "err", err)
	}
}
