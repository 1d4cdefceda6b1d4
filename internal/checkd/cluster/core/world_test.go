package core

import (
	"bytes"
	"container/heap"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"saru/health"
)

// A world simulates directors, their network and the real servers. Its seed determines
// everything that happens.
type world struct {
	testing.TB
	*rand.Rand
	now       time.Duration
	queue     eventQueue
	directors []*director

	// loss is the probability that a datagram is lost.
	loss float64
	dead map[netip.AddrPort]bool
	// full has the databases that refuse the check's login for lack of a free connection.
	full []netip.AddrPort
	// replicas has the servers that answer wrongly, once they are verified.
	replicas []netip.AddrPort
	// output is the output of every run of a check.
	output    string
	checkRuns int
	bytesSent int

	onTable    func(*director)
	onPeers    func(*director)
	onFailure  func(*director, *health.TargetCheck)
	onDatagram func(from, to *director, datagram []byte)
}

// A director plays the daemon around a Core, which is nil while it is stopped.
type director struct {
	*Core
	addr netip.AddrPort
	// epoch is the director's clock at the world's start. The clocks are up to a day apart.
	epoch           time.Time
	config          *health.Config
	kernel          health.Table
	savedOrders     []Order
	savedAgentFlags AgentFlags
	savedChoices    []SavedChoice
	// side is the director's side of a split.
	side   int
	frozen bool
	// unable is true if the director cannot run checks.
	unable bool
	// cannotVerify is true if the director can verify no server's certificate.
	cannotVerify bool
	// failsReloads is true if the director's reloads fail at the last step.
	failsReloads bool
	misses       func(netip.AddrPort) bool
	scheduled    map[*health.TargetCheck]*ScheduledCheck
	wakeAt       time.Duration
	// lacksARPEntries is true if a check without a reply fails for a missed server, and does not pass.
	lacksARPEntries bool
}

type event struct {
	at time.Duration
	do func()
}

type eventQueue []*event

func (a eventQueue) Len() int           { return len(a) }
func (a eventQueue) Less(i, j int) bool { return a[i].at < a[j].at }
func (a eventQueue) Swap(i, j int)      { a[i], a[j] = a[j], a[i] }
func (a *eventQueue) Push(s any)        { *a = append(*a, s.(*event)) }
func (a *eventQueue) Pop() (s any)      { s, *a = (*a)[len(*a)-1], (*a)[:len(*a)-1]; return s }

var connectCheck = &health.Check{Kind: "connect", Protocol: &health.Plain{}, Interval: time.Second, Timeout: time.Second, Fall: 3, Rise: 2}

func server(service, i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, byte(service >> 8), byte(service), byte(i + 1)}), 80)
}

// farm returns services with servers of their own, each of weight 1.
func farm(services, servers int, more ...*health.Check) *health.Config {
	c := new(health.Config)
	for i := range services {
		s := health.Service{ID: health.ServiceID{Mark: uint32(i + 1)}, Scheduler: "wlc"}
		for j := range servers {
			var checks []*health.TargetCheck
			for _, check := range append([]*health.Check{connectCheck}, more...) {
				p, _ := check.ForTarget(server(i, j), s.ID)
				checks = append(checks, p)
			}
			s.Servers = append(s.Servers, health.Server{Addr: server(i, j), Weight: 1, Probes: checks, Quiesce: true})
			c.Probes = append(c.Probes, checks...)
		}
		c.Services = append(c.Services, s)
	}
	return c
}

// newWorld returns a cluster that has run for three seconds.
func newWorld(t testing.TB, seed uint64, directors int, file *health.Config) *world {
	w := &world{TB: t, Rand: rand.New(rand.NewPCG(seed, 1)), dead: map[netip.AddrPort]bool{}}
	for i := range directors {
		addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}), uint16(1000+seed))
		w.directors = append(w.directors, &director{addr: addr, config: file, epoch: time.Unix(2e9, 0).Add(w.randomDuration(24 * time.Hour))})
	}
	for _, d := range w.directors {
		w.after(w.randomDuration(heartbeatInterval), func() { w.start(d) })
	}
	w.run(3 * time.Second)
	return w
}

func (w *world) randomDuration(d time.Duration) time.Duration {
	return time.Duration(w.Int64N(int64(d)))
}

func (w *world) after(d time.Duration, do func()) { heap.Push(&w.queue, &event{w.now + d, do}) }

func (w *world) run(d time.Duration) {
	end := w.now + d
	for len(w.queue) > 0 && w.queue[0].at <= end {
		s := heap.Pop(&w.queue).(*event)
		w.now = s.at
		s.do()
	}
	w.now = end
}

// runUntil runs until a condition holds, and returns how long that took. It fails the test
// after the limit.
func (w *world) runUntil(limit time.Duration, what string, holds func() bool) time.Duration {
	w.Helper()
	start := w.now
	for !holds() {
		if w.now-start >= limit {
			w.logDifferences()
			w.Fatalf("at %v, not within %v: %s; the first service has the weights %v", w.now, limit, what, w.allWeights())
		}
		w.run(limit / 100)
	}
	return w.now - start
}

func (w *world) clock(d *director) time.Time { return d.epoch.Add(w.now) }

func (w *world) start(d *director) {
	d.Core = New(Options{
		Name: d.addr.String(), Addr: d.addr, Incarnation: w.Uint64() | 1,
		Send:        func(to netip.AddrPort, b []byte) { w.transmit(d, w.directors[to.Addr().As4()[3]], bytes.Clone(b)) },
		RunCheckNow: func(p *health.TargetCheck) { w.runCheck(d, p, true) },
	}, w.clock(d))
	var all []netip.AddrPort
	for _, other := range w.directors {
		all = append(all, other.addr)
	}
	d.scheduled = nil
	d.SetPeerAddrs(all)
	d.RestoreOrders(d.savedOrders)
	d.RestoreAgentFlags(d.savedAgentFlags)
	d.RestoreChoices(d.savedChoices, w.clock(d))
	w.configure(d)
	w.tick(d)
}

func (d *director) stop() {
	d.savedChoices = d.Choices()
	d.savedOrders, d.savedAgentFlags, d.Core, d.scheduled = d.Orders(), d.AgentFlags(), nil, nil
}

func (w *world) configure(d *director) {
	adopted := map[health.Member]uint32{}
	for _, e := range d.kernel {
		for _, row := range e.Rows {
			if !row.Absent {
				adopted[health.Member{Service: e.ID, Server: row.Addr}] = row.Weight
			}
		}
	}
	d.Configure(d.config, IdentifyConfig(d.config), adopted, w.clock(d))
}

// deliverInput gives d an input, unless it is stopped or frozen.
func (w *world) deliverInput(d *director, input func(now time.Time)) {
	if d.Core == nil || d.frozen {
		return
	}
	if input(w.clock(d)); d.NeedsTick() && d.wakeAt > w.now+time.Millisecond {
		w.scheduleTick(d, time.Millisecond)
	}
}

func (w *world) scheduleTick(d *director, in time.Duration) {
	d.wakeAt = w.now + in
	w.after(in, func() {
		if d.wakeAt == w.now {
			w.tick(d)
		}
	})
}

func (w *world) tick(d *director) {
	w.deliverInput(d, func(now time.Time) {
		changes, wait := d.Tick(now)
		w.scheduleTick(d, wait)
		d.TakeEvents()
		if changes.ScheduleChanged {
			w.scheduleChecks(d)
		}
		if changes.TableChanged && d.IsStartupDone() {
			d.kernel = append(d.kernel[:0], d.table...)
			if w.onTable != nil {
				w.onTable(d)
			}
		}
		if changes.PeersChanged && w.onPeers != nil {
			w.onPeers(d)
		}
		if changes.ShouldRereadConfig && d.IsProposedByPeer(IdentifyConfig(d.config)) {
			d.PrepareReload(IdentifyConfig(d.config), now)
		}
		if d.self.PendingConfig != 0 && d.IsReloadAgreed(now) && !d.failsReloads {
			w.configure(d)
		}
	})
}

func (w *world) scheduleChecks(d *director) {
	old := d.scheduled
	d.scheduled = map[*health.TargetCheck]*ScheduledCheck{}
	for _, duty := range d.ScheduledChecks() {
		p := duty.TargetCheck
		if d.scheduled[p] = old[p]; old[p] != nil {
			continue
		}
		d.scheduled[p] = &duty
		var turn func()
		turn = func() {
			if d.scheduled[p] == &duty {
				w.runCheck(d, p, false)
				w.after(p.Check.Interval, turn)
			}
		}
		w.after(w.randomDuration(p.Check.Interval), turn)
	}
}

// runCheck runs a check. A dead server refuses at once, and a missed one times out.
func (w *world) runCheck(d *director, p *health.TargetCheck, requested bool) {
	w.checkRuns++
	r := CheckResult{CheckID: p.ID, Status: health.Up, StartedAt: w.clock(d), WasRunOnDemand: requested, Output: w.output}
	takes := time.Millisecond
	_, passesBySilence := p.Check.Protocol.(*health.UDP)
	if d.unable {
		r.Status, r.Cause = health.Unknown, "no such file"
	} else if d.misses != nil && d.misses(p.Target) {
		r.Status, r.Cause, takes = health.Down, "timeout", p.Check.Timeout-time.Millisecond
		if passesBySilence && !d.lacksARPEntries {
			r.Status, r.Cause = health.Up, ""
		}
	} else if slices.Contains(w.full, p.Target) {
		r.Status, r.Cause, r.IsServerFull = health.Down, "too many clients", true
	} else if w.dead[p.Target] {
		r.Status, r.Cause = health.Down, "connection refused"
	} else if d.cannotVerify {
		r.Status, r.Cause, r.IsServerUnverified = health.Unknown, "unknown authority", true
	} else if slices.Contains(w.replicas, p.Target) {
		r.Status, r.Cause, r.IsServerVerified = health.Down, "status 503", true
	}
	isSilentPass := passesBySilence && r.Status == health.Up
	r.DidServerAnswer = !d.unable && takes == time.Millisecond && !isSilentPass
	w.after(takes, func() {
		if r.Status == health.Down && w.onFailure != nil {
			w.onFailure(d, p)
		}
		w.deliverInput(d, func(now time.Time) { d.ReportResult(&r, now) })
	})
}

// transmit delivers a datagram. It loses some datagrams, and reorders others.
func (w *world) transmit(from, to *director, datagram []byte) {
	if w.bytesSent += len(datagram); len(datagram) > MaxDatagramSize {
		w.Fatalf("a datagram has %d bytes", len(datagram))
	}
	if w.onDatagram != nil {
		w.onDatagram(from, to, datagram)
	}
	if from.side == to.side && w.Float64() >= w.loss {
		w.after(w.randomDuration(5*time.Millisecond), func() {
			w.deliverInput(to, func(now time.Time) { to.Receive(from.addr, datagram, now) })
		})
	}
}

func (w *world) running() []*director {
	return slices.DeleteFunc(slices.Clone(w.directors), func(d *director) bool { return d.Core == nil || d.frozen })
}

// hasEqualTables compares the directors' tables. Until a server has a verdict, each kernel
// keeps its own weight. A director that misses a server may differ too.
func (w *world) hasEqualTables() bool {
	all := w.running()
	return !slices.ContainsFunc(all, func(d *director) bool {
		return !slices.EqualFunc(d.kernel, all[0].kernel, func(a, b health.Entry) bool {
			return lacksVerdicts(a) && lacksVerdicts(b) || slices.EqualFunc(a.Rows, b.Rows, func(a, b health.Row) bool {
				return a.Real == b.Real && a.Absent == b.Absent || a.Reason == health.Missed || b.Reason == health.Missed
			})
		})
	})
}

func lacksVerdicts(e health.Entry) bool {
	return slices.ContainsFunc(e.Rows, func(r health.Row) bool { return r.Reason == health.Adopted || r.Reason == health.Unchecked })
}

func (w *world) logDifferences() {
	first := w.running()[0].kernel
	for _, d := range w.running() {
		for i, e := range d.kernel[:min(len(first), len(d.kernel), 10)] {
			if !slices.Equal(e.Rows, first[i].Rows) {
				w.Logf("%s has\n%v, not\n%v", d.Name, e.Rows, first[i].Rows)
			}
		}
	}
}

// weights returns the weights of the first service, as in "[1 0 1]".
func (d *director) weights() string {
	var all []uint32
	for _, e := range d.kernel[:min(1, len(d.kernel))] {
		for _, row := range e.Rows {
			all = append(all, row.Weight)
		}
	}
	return fmt.Sprint(all)
}

func (w *world) allWeights() (all []string) {
	for _, d := range w.running() {
		all = append(all, d.weights())
	}
	return all
}

// expectWeights waits until all directors have these weights.
func (w *world) expectWeights(limit time.Duration, weights string) time.Duration {
	w.Helper()
	return w.runUntil(limit, weights, func() bool { return slices.Equal(slices.Compact(w.allWeights()), []string{weights}) })
}

// forbidOtherWeights fails the test as soon as one of the directors has other weights.
func (w *world) forbidOtherWeights(weights string, directors ...*director) {
	w.onTable = func(d *director) {
		if slices.Contains(directors, d) && d.weights() != weights {
			w.Fatalf("at %v, %s has the weights %s, want %s", w.now, d.Name, d.weights(), weights)
		}
	}
}

func allServers(netip.AddrPort) bool { return true }

func onlyServer(a netip.AddrPort) func(netip.AddrPort) bool {
	return func(b netip.AddrPort) bool { return a == b }
}

func forEachClusterSize(t *testing.T, file *health.Config, directors []int, test func(w *world)) {
	for _, n := range directors {
		t.Run(fmt.Sprint(n, " directors"), func(t *testing.T) { test(newWorld(t, uint64(n), n, file)) })
	}
}
