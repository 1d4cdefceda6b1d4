package director

import (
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

	"saru/internal/probe"
	"saru/internal/prober"
	"saru/internal/task"
	"saru/membership"
	"saru/partition"
)

const (
	// lookEvery is how often the cluster is looked at, and the reports are judged.
	lookEvery = 500 * time.Millisecond
	// lookSoon takes its place while a verdict on this director is near.
	lookSoon = 100 * time.Millisecond
	// diagnoseEvery is how often causes are looked for while probes fail.
	diagnoseEvery = 2 * time.Second
	// maxProbers bounds the addresses that are remembered as directors'.
	maxProbers = 64
	// heldFor is for how many seconds a director must have had a bucket that probes are
	// sent into, at least.
	heldFor = 2
	// settledFor is for how many seconds a director must have had a bucket that it is
	// sent a Touch in: before that it may be silent to it (see applier.settle).
	settledFor = int(movedFor/time.Second) + 1
)

// clients tries the other directors as a client would, and says whether clients are
// answered through each. It is a task.
type clients struct {
	log        *slog.Logger
	d          *daemon
	ways       []*clientWay
	held       map[string]*held
	settings   *Settings // that the buckets of held are divided by
	start      time.Time
	sampled    time.Duration // when held last was
	neighbours neighbours
	courier    *courier
	toOwnMAC   uint64         // packets, as cameToOwnMAC last read
	standing   probe.Standing // of this director
	blamed     int            // the way on which it was last at fault
	causes     string         // that it has found, while any probes fail
	diagnosed  time.Duration  // when it last looked for them
	bulletin   chan string    // the latest, until it is gossiped
	up         chan struct{}
	tries      atomic.Bool // the others, as share.probe says; else it only shows what they find
	acts       atomic.Bool // gives this director's share away when clients get nothing through it
	part       probe.Part  // that this director shall have

	mu     sync.Mutex
	from   map[netip.Addr]time.Duration // when a director last named it as its probes' source
	found  map[string]ClientsStatus     // by director
	told   map[string]bool              // directors that people know to fail
	counts map[string]uint64            // probes, by what came of them
}

// held is what a director has open.
type held struct {
	now    partition.Set
	before []partition.Set // one a second, the latest last, settledFor at most
	mac    [6]byte         // that its frames come from
}

// since returns what has been open for so many seconds.
func (h *held) since(seconds int) (s partition.Set) {
	if len(h.before) < seconds {
		return s
	}
	s = h.now
	for _, b := range h.before[len(h.before)-seconds:] {
		s = s.Intersect(b)
	}
	return s
}

func newClients(d *daemon) *clients {
	c := &clients{
		log: d.log, d: d, held: map[string]*held{}, start: time.Now(), up: make(chan struct{}),
		neighbours: neighbours{device: d.settings.Interface, pings: d.settings.Ping}, bulletin: make(chan string, 1),
		from:  map[netip.Addr]time.Duration{},
		found: map[string]ClientsStatus{}, told: map[string]bool{}, counts: map[string]uint64{},
	}
	c.set(d.settings.Probe)
	for _, is4 := range []bool{true, false} {
		if slices.ContainsFunc(d.settings.VIPs, func(v netip.Prefix) bool { return v.Addr().Is4() == is4 }) {
			for _, routed := range []bool{false, true} {
				c.ways = append(c.ways, newClientWay(d.settings.Node, len(d.settings.ids), is4, routed))
			}
		}
	}
	return c
}

// set follows share.probe.
func (c *clients) set(mode string) {
	c.tries.Store(mode != probeOff)
	c.acts.Store(mode == probeAct)
}

// Ready is closed when others are tried.
func (c *clients) Ready() <-chan struct{} { return c.up }

func (c *clients) String() string { return "clients' view" }

func (c *clients) now() time.Duration { return time.Since(c.start) }

// Run tries them until ctx ends.
func (c *clients) Run(ctx context.Context) (err error) {
	if c.courier, err = openCourier(c.d.settings); err != nil { // the interface was there a moment ago
		return fmt.Errorf("%w: %w", errMadeAgain, err)
	}
	defer func() { err = errors.Join(err, c.courier.path.close()) }()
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
			next = c.now() + again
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

// gossip spreads bulletins until ctx ends. One may take a second, which probes cannot wait for.
// Gossip may lose an update, and repairs that only after half a minute. So each bulletin is
// repeated at the next looks, with a count that makes it news.
func (c *clients) gossip(ctx context.Context) {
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
			c.d.gossip.spread(func(m *meta) { m.Probes = text + " " + strconv.Itoa(n) })
		}
	}
}

// look judges all directors by all reports, and acts on the verdict on this one. It returns
// when to look again.
func (c *clients) look(ctx context.Context) (again time.Duration, err error) {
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
		c.causes, c.diagnosed = c.d.diagnose(), c.now()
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
func (c *clients) exchange(ctx context.Context) map[string]bulletin {
	own, peers := c.publish(), c.d.gossip.members()
	if n := c.courier.exchange(c.now(), c.held, peers, own.text()); n > 0 {
		c.d.engine.post(ctx, func(time.Duration) { c.d.engine.drops[errLetter] += n })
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

// sample notes who has which buckets, and where probes go.
func (c *clients) sample(ctx context.Context) error {
	if s := c.d.current(); s != c.settings {
		c.settings = s // a bucket is other flows now
		clear(c.held)
	}
	if err := c.holdings(ctx); err != nil {
		return err
	}
	if now := c.now(); now-c.sampled >= time.Second {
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
		w.follow(c.settings, c.d.ipvs, c.now(), c.tries.Load())
		if w.why != was && w.why != "" && !w.routed {
			c.log.Info("this director does not try others as clients do", "family", w, "why", w.why)
		}
	}
	return nil
}

// publish returns this director's bulletin, and has it gossiped.
func (c *clients) publish() bulletin {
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
func (c *clients) judge(bulletins map[string]bulletin) (rulings map[string]ruling, own []probe.Finding) {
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
			c.log.Info("the router passes probes on, so its way to the directors is tested, too", "way", w)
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
func (c *clients) give(ctx context.Context, part probe.Part) error {
	if part == c.part {
		return nil
	}
	c.part = part
	text := map[probe.Part]string{
		probe.None:  "gives its share to other directors, since clients get nothing through it",
		probe.Trial: "takes a few buckets, to see whether clients are answered again",
		probe.Whole: "takes its whole share again",
	}[part]
	level := slog.LevelInfo
	if part == probe.None {
		level = slog.LevelWarn
	}
	c.log.Log(ctx, level, "this director "+text)
	c.d.engine.events.note(eventClients, "%s %s", c.d.settings.Node, text)
	costly := false
	err := c.d.engine.ask(ctx, func(now time.Duration) {
		c.d.engine.give(now, part)
		costly = c.d.engine.costlyTrial()
	})
	if err == nil {
		c.standing.Costly = costly
	}
	return err
}

// holdings notes what each director that is heard has open.
func (c *clients) holdings(ctx context.Context) error {
	var all []membership.Holding
	macs := map[string][6]byte{c.d.settings.Node: {}} // of those that are heard, and this one
	err := c.d.engine.ask(ctx, func(now time.Duration) {
		all = c.d.engine.core.AppendHoldings(nil)
		c.neighbours.alone.Store(c.tries.Load() && c.d.engine.hearsDatagramsOnly(now))
		for _, m := range c.d.engine.core.Snapshot(now).Members {
			if m.Heard {
				macs[m.Name] = c.d.engine.ways[m.Node].mac
			}
		}
	})
	if err != nil {
		return err
	}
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

// status returns what was found of each director, and how many probes had which
// outcome. It may be called on nil.
func (c *clients) status() (found map[string]ClientsStatus, probes map[string]uint64) {
	if c == nil {
		return nil, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.found), maps.Clone(c.counts)
}

// try sends the probes that are due on all ways, and waits for their outcomes. It reports
// whether any failed.
func (c *clients) try(ctx context.Context) (failed bool) {
	type sent struct {
		probe.Attempt
		way    *clientWay
		bucket int
	}
	var asked []sent
	var questions []prober.Question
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
	answers, err := prober.Ask(c.settings.Interface, questions, probe.Patience(c.settings.Lease))
	if err != nil {
		c.log.Debug("other directors are not tried", "err", err)
		answers = make([]prober.Answer, len(asked)) // none was sent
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
func (c *clients) cameToOwnMAC() bool {
	if c.settings.Forward {
		return false // there all packets do, and are handed on
	}
	st, err := c.d.filter.Stats()
	was := c.toOwnMAC
	c.toOwnMAC = st.Own
	return err == nil && st.Own > was
}

// learnProbers remembers the addresses that directors probe from. A director's probes stay
// in IPVS for a minute after it has gone.
func (c *clients) learnProbers(bulletins map[string]bulletin) {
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

// probers returns the addresses that directors probe from. It may be called on nil.
func (c *clients) probers() []netip.Addr {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.SortedFunc(maps.Keys(c.from), netip.Addr.Compare)
}
