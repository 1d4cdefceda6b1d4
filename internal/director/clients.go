package director

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/probe"
	"saru/internal/prober"
	"saru/internal/task"
	"saru/membership"
	"saru/partition"
)

const (
	// lookEvery is how often the cluster is looked at, and the reports are judged.
	lookEvery = 500 * time.Millisecond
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
	log      *slog.Logger
	d        *daemon
	families []*family
	held     map[string]*held
	settings *Settings // that the buckets of held are divided by
	start    time.Time
	sampled  time.Duration // when held last was
	frames   uint64        // other directors' heartbeats on the clients' LAN, ever
	hearing  hearing
	reach    probe.Reach
	up       chan struct{}
	tries    atomic.Bool // the others, as share.probe says; else it only shows what they find
	acts     atomic.Bool // gives this director's share away when clients get nothing through it
	part     probe.Part  // that this director shall have

	mu     sync.Mutex
	from   []netip.Addr             // that directors probe from
	found  map[string]ClientsStatus // by director
	told   map[string]bool          // directors that people know to fail
	counts map[string]uint64        // probes, by what came of them
}

// ClientsStatus says whether clients are answered through a director, as those that
// try it find.
type ClientsStatus struct {
	View  string    `json:"view"`  // "answered", "reached", "not answered", "refused", ...
	Since time.Time `json:"since"` // when that was found first
	By    []string  `json:"by"`    // the directors that find so
	Fails bool      `json:"fails"` // clients get nothing through it, and something through others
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
		found: map[string]ClientsStatus{}, told: map[string]bool{}, counts: map[string]uint64{},
	}
	c.set(d.settings.Probe)
	for _, is4 := range []bool{true, false} {
		if slices.ContainsFunc(d.settings.VIPs, func(v netip.Prefix) bool { return v.Addr().Is4() == is4 }) {
			c.families = append(c.families, newFamily(d.settings.Node, len(d.settings.ids), is4))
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
func (c *clients) Run(ctx context.Context) error {
	close(c.up)
	for next := time.Duration(0); ctx.Err() == nil; {
		if c.now() >= next {
			if c.look(ctx) != nil {
				return nil // only when ctx ended
			}
			next = c.now() + lookEvery
		}
		due := next
		for _, f := range c.families {
			c.try(ctx, f, f.watcher.Next(c.now(), f.field))
			due = min(due, f.watcher.Due())
		}
		task.Pause(ctx, max(due-c.now(), 10*time.Millisecond))
	}
	return nil
}

// look notes who has what, and judges by what all report.
func (c *clients) look(ctx context.Context) error {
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
		c.listen()
	}
	names := slices.Sorted(maps.Keys(c.held))
	peers := c.d.gossip.members()
	found := map[string]probe.Finding{}
	var own []string
	part := probe.Whole
	for i, f := range c.families {
		was := f.why
		f.follow(c.settings, c.d.ipvs, c.now(), c.tries.Load())
		if f.why != was && f.why != "" {
			c.log.Info("this director does not try others as clients do", "family", f, "why", f.why)
		}
		reports := map[string]probe.Report{}
		for _, name := range names {
			texts := strings.Split(peers[name].Probes, reportsApart)
			if i < len(texts) {
				if r, ok := probe.ParseReport(texts[i], names); ok {
					reports[name] = r
				}
			}
		}
		r := f.watcher.Report(c.now())
		r.Reach = c.reach
		if f.able() {
			reports[c.d.settings.Node] = r
		}
		if !c.acts.Load() {
			f.standing = probe.Standing{}
		} else {
			part = max(part, f.standing.Update(c.now(), probe.Judge(c.d.settings.Node, reports)))
		}
		text := ""
		if r.Out = f.standing.Part() != probe.Whole; f.able() {
			reports[c.d.settings.Node], text = r, r.Text()
		}
		own = append(own, text)
		f.look(c.held, reports)
		for _, name := range names {
			found[name] = worse(found[name], probe.Judge(name, reports))
		}
	}
	c.d.gossip.spread(func(m *meta) { m.Probes = strings.Join(own, reportsApart) })
	c.note(names, found)
	return c.give(ctx, part)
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
	c.log.Info("this director " + text)
	c.d.engine.events.note(eventClients, "%s %s", c.d.settings.Node, text)
	return c.d.engine.ask(ctx, func(now time.Duration) { c.d.engine.give(now, part) })
}

// listen notes whether others are heard on the clients' LAN.
func (c *clients) listen() {
	link, err := netlink.LinkByName(c.settings.Interface)
	if err != nil || link.Attrs().Statistics == nil {
		c.hearing, c.reach = hearing{}, probe.NotKnown // the interface is gone for now
		return
	}
	c.reach = c.hearing.add(received{link.Attrs().Statistics.RxPackets, c.frames})
}

// reportsApart stands between a director's reports, IPv4 first.
const reportsApart = "/"

// worse returns which of two findings, of two families, people have to know.
func worse(a, b probe.Finding) probe.Finding {
	if a.Fault || !b.Fault && a.View >= b.View {
		return a
	}
	return b
}

// holdings notes what each director that is heard has open.
func (c *clients) holdings(ctx context.Context) error {
	var all []membership.Holding
	macs := map[string][6]byte{c.d.settings.Node: {}} // of those that are heard, and this one
	err := c.d.engine.ask(ctx, func(now time.Duration) {
		all = c.d.engine.core.AppendHoldings(nil)
		c.frames = 0
		for _, p := range c.d.engine.paths {
			if p.frame != nil {
				c.frames += p.received
			}
		}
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

// note keeps what was found of each director, and tells people what is new.
func (c *clients) note(names []string, found map[string]probe.Finding) {
	c.mu.Lock()
	defer c.mu.Unlock()
	gone := func(name string) bool { return !slices.Contains(names, name) }
	maps.DeleteFunc(c.found, func(name string, _ ClientsStatus) bool { return gone(name) })
	maps.DeleteFunc(c.told, func(name string, _ bool) bool { return gone(name) })
	for _, name := range names {
		f, was := found[name], c.found[name]
		is := ClientsStatus{View: c.viewed(f.View), Since: was.Since, By: append([]string{}, f.By...), Fails: f.Fault}
		if was.View != is.View {
			is.Since = time.Now().Round(0)
		}
		c.found[name] = is
		switch {
		case f.Fault && !c.told[name]:
			c.told[name] = true
			c.log.Warn("clients get nothing through a director", "director", name, "connections", is.View, "from", is.By, "answered_through", f.Beside)
			c.d.engine.events.add(Event{Kind: eventClients, Node: name, Why: is.View, Text: fmt.Sprintf(
				"clients get nothing through %s: connections from %s are %s there, and answered through %s", name, strings.Join(is.By, " and "), is.View, f.Beside)})
		case f.View == probe.Serves && c.told[name]:
			delete(c.told, name)
			c.log.Info("clients are answered through a director again", "director", name)
			c.d.engine.events.add(Event{Kind: eventClients, Node: name, Text: fmt.Sprintf("clients are answered through %s again", name)})
		}
	}
}

// viewReached is what can be said where no service can be tried.
const viewReached = "reached"

func (c *clients) viewed(v probe.View) string {
	if v == probe.Serves && !slices.ContainsFunc(c.families, func(f *family) bool { return f.field.Served }) {
		return viewReached
	}
	return v.String()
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

// try sends probes, and waits for what comes of them.
func (c *clients) try(ctx context.Context, f *family, due []probe.Attempt) {
	var asked []probe.Attempt
	var questions []prober.Question
	var buckets []int
	for _, a := range due {
		q, bucket, ok := f.question(a, c.held[a.To])
		if !ok {
			f.watcher.Done(c.now(), a, probe.Void)
			continue
		}
		asked, questions, buckets = append(asked, a), append(questions, q), append(buckets, bucket)
	}
	if len(asked) == 0 {
		return
	}
	answers, err := prober.Ask(c.settings.Interface, questions, probe.AnswerWithin)
	if err != nil {
		c.log.Debug("other directors are not tried", "err", err)
		answers = make([]prober.Answer, len(asked)) // none was sent
	} else if slices.ContainsFunc(answers, func(a prober.Answer) bool { return !a.Accepted }) && c.holdings(ctx) != nil {
		return // only when ctx ended
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, a := range asked {
		o := probe.Void
		if h := c.held[a.To]; h != nil && h.now.Has(buckets[i]) { // else the bucket moved meanwhile
			o = f.outcome(a, answers[i], h)
		}
		c.counts[o.String()]++
		f.watcher.Done(c.now(), a, o)
	}
}

// lasts says for how long that has been so.
func (s *ClientsStatus) lasts() string {
	return strings.TrimSuffix(ago(max(0, time.Since(s.Since))), " ago")
}

func (s *ClientsStatus) text() string {
	if len(s.By) == 0 {
		return "-" // nobody has tried
	}
	return s.View + " for " + s.lasts()
}

// answered says whether clients are answered through all that serve, as far as others
// have tried.
func (st *Status) answered() string {
	var fail []string
	tried, serving := 0, 0
	for i := range st.Members {
		m := &st.Members[i]
		if m.Clients.Fails {
			fail = append(fail, m.Name)
		}
		if m.Buckets > 0 {
			serving++
			if m.Clients.View == probe.Serves.String() {
				tried++
			}
		}
	}
	switch {
	case len(fail) > 0:
		return "; clients get NOTHING through " + strings.Join(fail, " and ")
	case serving > 0 && tried == serving:
		return "; clients are answered through each"
	}
	return ""
}

// probers returns the addresses that directors probe from. It may be called on nil.
func (c *clients) probers() []netip.Addr {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.from)
}
