package prober

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/probe"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
	"saru/internal/task"
)

// A Monitor probes the other directors, and judges whether clients are answered through
// each. It is a task.
type Monitor struct {
	log        *slog.Logger
	cfg        Config
	node       string
	ways       []*clientWay
	held       map[string]*held
	settings   *settings.Share // that the buckets of held are divided by
	start      time.Time
	sampled    time.Duration // when held last was
	neighbours neighbours
	courier    *courier
	toOwnMAC   uint64         // packets, as cameToOwnMAC last read
	standing   probe.Standing // of this director
	tenure     probe.Tenure   // in its place, in mode single
	blamed     int            // the way on which it was last at fault
	causes     string         // that it has found, while any probes fail
	diagnosed  time.Duration  // when it last looked for them
	bulletin   chan string    // the latest, until it is gossiped
	up         chan struct{}
	tries      atomic.Bool // sends probes; else it only shows the others' results
	acts       atomic.Bool // gives this director's share away when clients get nothing through it
	part       probe.Part  // that this director shall have

	mu     sync.Mutex
	from   map[netip.Addr]time.Duration // when a director last named it as its probes' source
	found  map[string]api.ClientsStatus // by director
	logged map[string]bool              // directors whose failure is in the log
	counts map[string]uint64            // probes, by outcome
}

// NewMonitor returns the Monitor of one share.
func NewMonitor(cfg Config) *Monitor {
	s := cfg.Settings()
	c := &Monitor{
		log: cfg.Log, cfg: cfg, node: s.Node, held: map[string]*held{}, start: time.Now(), up: make(chan struct{}),
		neighbours: neighbours{device: s.Interface, pings: s.Ping}, bulletin: make(chan string, 1),
		from:  map[netip.Addr]time.Duration{},
		found: map[string]api.ClientsStatus{}, logged: map[string]bool{}, counts: map[string]uint64{},
	}
	c.SetMode(s.Probe)
	for _, is4 := range []bool{true, false} {
		if slices.ContainsFunc(s.VIPs, func(v netip.Prefix) bool { return v.Addr().Is4() == is4 }) {
			for _, routed := range []bool{false, true} {
				c.ways = append(c.ways, newClientWay(s.Node, len(s.ShareIDs), is4, routed))
			}
		}
	}
	return c
}

// SetMode follows share.probe.
func (c *Monitor) SetMode(mode string) {
	c.tries.Store(mode != settings.ProbeOff)
	c.acts.Store(mode == settings.ProbeAct)
}

// Probing reports whether this director sends probes.
func (c *Monitor) Probing() bool { return c.tries.Load() }

// Ready is closed when probing starts.
func (c *Monitor) Ready() <-chan struct{} { return c.up }

func (c *Monitor) String() string { return "probes" }

func (c *Monitor) now() time.Duration { return time.Since(c.start) }

// Run probes until ctx ends.
func (c *Monitor) Run(ctx context.Context) (err error) {
	if c.courier, err = openCourier(c.cfg.Settings()); err != nil { // the interface was there a moment ago
		return fmt.Errorf("%w: %w", transport.ErrRecreated, err)
	}
	defer func() { err = errors.Join(err, c.courier.conn.Close()) }()
	var beside sync.WaitGroup
	defer beside.Wait()
	beside.Go(func() { c.neighbours.watch(ctx) })
	beside.Go(func() { c.gossip(ctx) })
	close(c.up)
	for next := time.Duration(0); ctx.Err() == nil; {
		if failed := c.try(ctx); failed || c.now() >= next {
			again, err := c.look(ctx)
			if err != nil {
				return nil // only when ctx ended
			}
			next = c.now() + task.UntilRound(again)
			continue
		}
		due := next
		for _, w := range c.ways {
			due = min(due, w.watcher.Due())
		}
		task.Pause(ctx, max(due-c.now(), 10*time.Millisecond))
	}
	return nil
}

// gossip announces bulletins until ctx ends. An announcement may take a second, so it
// has its own goroutine. Gossip repairs a lost update only after half a minute. So each
// bulletin is repeated, with a counter that makes it differ.
func (c *Monitor) gossip(ctx context.Context) {
	const times = 4
	for last, n := "", 0; ; {
		select {
		case <-ctx.Done():
			return
		case text := <-c.bulletin:
			if text != last {
				last, n = text, 0
			}
			n = min(n+1, times)
			c.cfg.Gossip.SetProbes(text + " " + strconv.Itoa(n))
		}
	}
}

// look judges all directors by all reports, and acts on the verdict on this one. It returns
// when to look again.
func (c *Monitor) look(ctx context.Context) (again time.Duration, err error) {
	if err := c.sample(ctx); err != nil {
		return 0, err
	}
	bulletins := c.exchange(ctx)
	c.learnProbers(bulletins)
	rulings, own := c.judge(bulletins)
	switch failing := c.note(rulings, bulletins); {
	case !failing:
		c.causes = ""
	case c.now()-c.diagnosed >= diagnoseEvery:
		c.causes, c.diagnosed = c.cfg.Diagnose(ctx).letters(), c.now()
	}
	if c.settings.Mode.HasSingleOwner() {
		return lookEvery, c.judgeOwner(ctx)
	}
	// A trial has to succeed on the way that failed.
	if i := slices.IndexFunc(own, func(f probe.Finding) bool { return f.Fault }); i >= 0 {
		c.blamed = i
	}
	if !c.acts.Load() {
		c.standing, own[c.blamed] = probe.Standing{}, probe.Finding{}
	}
	again = lookEvery
	if v := rulings[c.settings.Node]; c.acts.Load() && (v.Fault || v.View == probe.Doubtful) {
		again = lookSoon
	}
	return again, c.give(ctx, c.standing.Update(c.now(), own[c.blamed]))
}

// exchange publishes this director's bulletin, and returns those of all.
func (c *Monitor) exchange(ctx context.Context) map[string]bulletin {
	own, peers := c.publish(), c.cfg.Gossip.Members()
	if n := c.courier.exchange(c.now(), c.held, peers, own.text()); n > 0 {
		c.cfg.Engine.CountDrops(ctx, errLetter, n)
	}
	all := map[string]bulletin{}
	for name := range c.held {
		text, ok := c.courier.bulletin(name)
		if !ok {
			text = peers[name].Probes
		}
		all[name] = parseBulletin(text)
	}
	all[c.settings.Node] = own
	return all
}

// sample records each director's buckets, and updates the probes' targets.
func (c *Monitor) sample(ctx context.Context) error {
	if s := c.cfg.Settings(); s != c.settings {
		c.settings = s // a bucket is other flows now
		clear(c.held)
	}
	if err := c.holdings(ctx); err != nil {
		return err
	}
	if now := c.now(); now-c.sampled >= time.Second-lookJitter {
		c.sampled = now
		for _, h := range c.held {
			h.before = append(h.before, h.now)
			h.before = h.before[max(0, len(h.before)-settledFor):]
		}
	}
	for _, w := range c.ways {
		if w.router = c.neighbours.router(w.is4); w.routed && w.router == [6]byte{} {
			continue
		}
		was := w.why
		w.follow(c.settings, c.cfg.Services, c.now(), c.tries.Load())
		if w.why != was && w.why != "" && !w.routed {
			c.log.Info("this director sends no probes", "family", w, "why", w.why)
		}
	}
	return nil
}

// publish returns this director's bulletin, and has it gossiped.
func (c *Monitor) publish() bulletin {
	b := bulletin{reports: make([]string, len(c.ways)), causes: c.causes}
	for i, w := range c.ways {
		if !w.able() {
			continue
		}
		r := w.watcher.Report(c.now())
		r.Out = c.part != probe.Whole
		if !w.routed {
			r.Reach, b.from = c.neighbours.reach(), append(b.from, w.own)
		}
		b.reports[i] = r.Text()
	}
	select {
	case <-c.bulletin: // outdated
	default:
	}
	c.bulletin <- b.text()
	return b
}

// judge returns the worst ruling on each director, and the finding about this one on each way.
func (c *Monitor) judge(bulletins map[string]bulletin) (rulings map[string]ruling, own []probe.Finding) {
	names, out := slices.Sorted(maps.Keys(bulletins)), map[string]bool{}
	rulings, own = map[string]ruling{}, make([]probe.Finding, len(c.ways))
	for i, w := range c.ways {
		reports := map[string]probe.Report{}
		for name, b := range bulletins {
			if r, ok := probe.ParseReport(b.report(i), names); ok {
				reports[name], out[name] = r, r.Out
			}
		}
		counted := w.counts
		if w.look(c.now(), c.held, reports); !w.counts {
			continue
		}
		if !counted {
			c.log.Info("the router passes probes on; also probing through it", "way", w)
		}
		for _, name := range names {
			f := probe.Judge(name, reports)
			v := worse(rulings[name], ruling{Finding: f, way: w})
			v.out = out[name]
			rulings[name] = v
			if name == c.settings.Node {
				own[i] = f
			}
		}
	}
	return rulings, own
}

// give changes the part of the share that this director shall have.
func (c *Monitor) give(ctx context.Context, part probe.Part) error {
	if part == c.part {
		return nil
	}
	c.part = part
	text := map[probe.Part]string{
		probe.None:  "gives its share to other directors, since clients get nothing through it",
		probe.Trial: "takes a few buckets, to see whether clients are answered again",
		probe.Whole: "takes its whole share again",
	}[part]
	if c.settings.Mode.HasSingleOwner() && part == probe.Whole {
		text = "stands by again"
	}
	level := slog.LevelInfo
	if part == probe.None {
		level = slog.LevelWarn
	}
	c.log.Log(ctx, level, "this director "+text)
	c.cfg.Events.Note(eventlog.Clients, "%s %s", c.node, text)
	c.cfg.Engine.SetFault(ctx, faultFor(part))
	costly, err := c.cfg.Engine.IsTrialCostly(ctx)
	if err == nil {
		c.standing.Costly = costly
	}
	return err
}

// faultFor returns the fault that limits this director to a part of its share.
func faultFor(part probe.Part) fault.Fault {
	f := fault.Fault{Source: fault.Probes, Effect: fault.Degrade}
	switch part {
	case probe.None:
		f.Kind, f.Message = fault.Outage, "clients get nothing through it"
	case probe.Trial:
		f.Kind, f.Message = fault.OnTrial, "clients got nothing through it, and it is on trial"
	}
	return f
}

// holdings records the open buckets of each director that is heard.
func (c *Monitor) holdings(ctx context.Context) error {
	all, macs, unflooded, err := c.cfg.Engine.Holdings(ctx)
	if err != nil {
		return err
	}
	c.neighbours.alone.Store(c.tries.Load() && unflooded)
	there := map[string]bool{}
	for _, a := range all {
		mac, heard := macs[a.Name]
		if !heard {
			continue
		}
		there[a.Name] = true
		if c.held[a.Name] == nil {
			c.held[a.Name] = &held{}
		}
		c.held[a.Name].now, c.held[a.Name].mac = a.Open, mac
	}
	maps.DeleteFunc(c.held, func(name string, _ *held) bool { return !there[name] })
	return nil
}

// Status returns the result for each director, and the number of probes by outcome. It
// may be called on nil.
func (c *Monitor) Status() (found map[string]api.ClientsStatus, probes map[string]uint64) {
	if c == nil {
		return nil, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.found), maps.Clone(c.counts)
}

// Failing reports whether clients get nothing through some director.
func (c *Monitor) Failing() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.found {
		if s.IsUnanswered() {
			return true
		}
	}
	return false
}

// try sends the probes that are due on all ways, and waits for their outcomes. It reports
// whether any failed.
func (c *Monitor) try(ctx context.Context) (failed bool) {
	type sent struct {
		probe.Attempt
		way    *clientWay
		bucket int
	}
	var asked []sent
	var questions []Request
	for _, w := range c.ways {
		for _, a := range w.watcher.Next(c.now(), w.field) {
			if q, bucket, ok := w.question(a, c.held[a.To]); ok {
				asked, questions = append(asked, sent{a, w, bucket}), append(questions, q)
			} else {
				w.watcher.Done(c.now(), a, probe.Void)
			}
		}
	}
	if len(asked) == 0 {
		return false
	}
	answers, err := Send(c.settings.Interface, questions, probe.Patience(c.settings.Lease))
	if err != nil {
		c.log.Debug("cannot send probes", "err", err)
		answers = make([]Reply, len(asked)) // none was sent
	}
	returned := sync.OnceValue(c.cameToOwnMAC)
	for i := range answers {
		a := &answers[i]
		if asked[i].way.routed && !a.Came && returned() {
			a.Sent = false
		}
		failed = failed || a.Sent && (!a.Came || questions[i].Handshake && !a.Accepted && asked[i].way.field.Served)
	}
	if failed && c.holdings(ctx) != nil {
		return false // only when ctx ended
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, a := range asked {
		o := probe.Void
		if h := c.held[a.To]; h != nil && h.now.Has(a.bucket) { // else the bucket moved meanwhile
			o = a.way.outcome(a.Attempt, answers[i], h)
		}
		if a.way.counts {
			c.counts[o.String()]++
		}
		a.way.done(c.now(), a.Attempt, o)
	}
	return failed
}

// cameToOwnMAC reports whether packets for a virtual address came to this director's own MAC
// since it last asked. A router with such an ARP entry hands probes back to their sender, which
// says nothing of the director that they were for.
func (c *Monitor) cameToOwnMAC() bool {
	if c.settings.Mode.Forwards() {
		return false // there all packets do, and are handed on
	}
	st, err := c.cfg.Stats()
	was := c.toOwnMAC
	c.toOwnMAC = st.Own
	return err == nil && st.Own > was
}

// learnProbers remembers the addresses that directors probe from. A director's probes stay
// in IPVS for a minute after it has gone.
func (c *Monitor) learnProbers(bulletins map[string]bulletin) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range bulletins {
		for _, a := range b.from {
			if _, known := c.from[a]; known || len(c.from) < maxProbers {
				c.from[a] = c.now()
			}
		}
	}
	maps.DeleteFunc(c.from, func(_ netip.Addr, at time.Duration) bool { return c.now()-at > 2*time.Minute })
}

// Probers returns the addresses that directors probe from. It may be called on nil.
func (c *Monitor) Probers() []netip.Addr {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.SortedFunc(maps.Keys(c.from), netip.Addr.Compare)
}

// note updates the status of each director, and logs changes. It reports whether any
// probes fail.
func (c *Monitor) note(rulings map[string]ruling, bulletins map[string]bulletin) (failing bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.found, func(name string, _ api.ClientsStatus) bool { return c.held[name] == nil })
	maps.DeleteFunc(c.logged, func(name string, _ bool) bool { return c.held[name] == nil })
	for name, v := range rulings {
		is := statusAfter(c.found[name], v, time.Now().Round(0))
		if is.Way != "" {
			is.Causes, failing = causesOf(name, bulletins), true
		}
		c.found[name] = is
		switch {
		case (is.Fails || is.IsUnanswered() && v.Alike) && !c.logged[name]:
			c.logged[name] = true
			c.log.Warn("clients get nothing through a director", "director", name, "connections", is.View, "from", is.By, "way", is.Way, "answered_through", cmp.Or(v.Beside, "-"))
			c.cfg.Events.Add(eventlog.Event{Kind: eventlog.Clients, Node: name, Why: is.View, Text: "clients get nothing through " + name + ": " + is.FailureText()})
		case v.View == probe.Serves && !is.Fails && c.logged[name]:
			delete(c.logged, name)
			c.log.Info("clients are answered through a director again", "director", name)
			c.cfg.Events.Add(eventlog.Event{Kind: eventlog.Clients, Node: name, Text: fmt.Sprintf("clients are answered through %s again", name)})
		}
	}
	return failing
}
