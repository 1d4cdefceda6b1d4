package checkd

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"saru/health"
	"saru/internal/checkd/loader"
	"saru/internal/checkd/names"
	"saru/internal/checkd/settings"
	"saru/internal/eventlog"
	"saru/internal/task"
)

const (
	// gatherEndpoints is the pause that lets the records of one answer arrive together.
	gatherEndpoints = 20 * time.Millisecond

	// An update rebuilds the whole table, and verdicts wait meanwhile. So the next one follows
	// only after restFactor times as long as it took, or after longestRest.
	restFactor  = 4
	longestRest = 2 * time.Second
)

// A follower keeps the servers of the lines with resolve= up to date. Its lookups only
// change the endpoints that the directors share, and the configuration follows those.
// So a director whose resolver fails or lags has the same table as the others.
type follower struct {
	d                 *daemon
	changed, reloaded chan struct{}

	// mu is taken after reloader.mu, and is never held during a lookup.
	mu       sync.Mutex
	names    map[names.Query]*followedName
	settings *settings.Settings           // settings has the lines of these names.
	fetched  map[names.Query]names.Answer // fetched has the first answers for a configuration that is being loaded.
}

type followedName struct {
	endpoints []names.Endpoint // endpoints is sorted, and is what the configuration has.
	tracker   names.Tracker
	asking    bool

	answered, failing time.Time // failing is the start of the current run of failures.
	failure           string
	leftOut           []string // leftOut says which endpoints of the last answer cannot be used.
}

func newFollower(d *daemon) *follower {
	return &follower{d: d, changed: make(chan struct{}, 1), reloaded: make(chan struct{}, 1)}
}

// prefetch looks up the names that are new in a configuration. A server that is in use
// and now comes from a name then keeps its verdict and its weight.
func (f *follower) prefetch(ctx context.Context, s *settings.Settings) {
	saved := f.d.state.get().Names
	unknown := slices.DeleteFunc(slices.Clone(s.Queries), func(q names.Query) bool { return len(saved[q.String()]) > 0 })
	ctx, cancel := context.WithTimeout(ctx, firstLookWithin)
	defer cancel()
	answers := names.NewResolver(f.d.Loader.Resolver, s.DNS.Servers).LookupAll(ctx, unknown)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fetched = answers
}

// configure fills in the servers of a loaded configuration, and hands it to the keeper.
// After an error nothing has changed. The caller holds reloader.mu.
func (f *follower) configure(conf *loader.Result) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	next, endpoints := map[names.Query]*followedName{}, map[names.Query][]names.Endpoint{}
	for _, q := range conf.Queries {
		if next[q] = f.names[q]; next[q] == nil {
			next[q] = f.newNameLocked(conf.Settings, q)
		}
		endpoints[q] = next[q].endpoints
	}
	conf.Settings = conf.Expand(endpoints, f.d.keeper.serversInUse())
	if err := f.d.keeper.configure(&conf.Config); err != nil {
		return err
	}
	f.names, f.settings, f.fetched = next, conf.Settings, nil
	f.d.node.SetNames(conf.Queries, func() { task.Wake(f.changed) })
	f.saveLocked()
	task.Wake(f.changed)
	task.Wake(f.reloaded)
	return nil
}

// newNameLocked begins with the endpoints of the last run, or else with the first answer.
func (f *follower) newNameLocked(s *settings.Settings, q names.Query) *followedName {
	n := new(followedName)
	if a, asked := f.fetched[q]; asked {
		n.endpoints = slices.Clone(f.screenLocked(s, q, n, a).Endpoints)
	}
	for _, text := range f.d.state.get().Names[q.String()] {
		if e, valid := q.Parse(text); valid {
			n.endpoints = append(n.endpoints, e)
		}
	}
	slices.SortFunc(n.endpoints, names.Endpoint.Compare)
	n.tracker.Remember(n.endpoints)
	return n
}

func (f *follower) saveLocked() {
	saved := map[string][]string{}
	for q, n := range f.names {
		saved[q.String()] = names.Strings(n.endpoints)
	}
	if !maps.EqualFunc(saved, f.d.state.get().Names, slices.Equal) {
		f.d.state.update(func(s *state) { s.Names = saved })
	}
}

// follow applies the shared endpoints whenever they change. It runs before the first table
// too, because a starting director accepts verdicts only on servers that it has.
func (f *follower) follow(ctx context.Context) error {
	for task.Await(ctx, f.changed) && task.Pause(ctx, gatherEndpoints) {
		start := time.Now()
		if !f.update() && task.Pause(ctx, time.Second) {
			task.Wake(f.changed)
			continue
		}
		task.Pause(ctx, min(restFactor*time.Since(start), longestRest))
	}
	return nil
}

// update brings the configuration to the shared endpoints. It is not a reload: it reads no
// file, and the digest stays. It reports false if the kernel could not be read.
func (f *follower) update() bool {
	d := f.d
	d.reloader.mu.Lock()
	defer d.reloader.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	endpoints, differs := map[names.Query][]names.Endpoint{}, false
	for q, n := range f.names {
		endpoints[q] = f.sharedLocked(q, n)
		differs = differs || !slices.Equal(endpoints[q], n.endpoints)
	}
	if !differs {
		return true
	}
	now := *d.reloader.current.Load()
	now.Settings = now.Expand(endpoints, now.serversOf)
	if err := d.keeper.configure(&now.Config); err != nil {
		d.events.warn(eventlog.Kernel, "cannot apply the servers from DNS: %v", err)
		return false
	}
	d.results.keep(now.Probes)
	d.shortages.configure(&now.Config)
	d.alerts.Update(now.Settings)
	d.reloader.current.Store(&now)
	for _, q := range now.Queries {
		f.logChange(q, "now has", endpoints[q], f.names[q].endpoints)
		f.logChange(q, "no longer has", f.names[q].endpoints, endpoints[q])
		f.names[q].endpoints = endpoints[q]
	}
	f.saveLocked()
	return true
}

// sharedLocked returns the shared endpoints of a name. If the directors turn out to have
// none, this one's last endpoints stay, and become the shared ones.
func (f *follower) sharedLocked(q names.Query, n *followedName) []names.Endpoint {
	if shared := f.d.node.Endpoints(q); len(shared) > 0 {
		return slices.SortedFunc(maps.Keys(shared), names.Endpoint.Compare)
	}
	select {
	case <-f.d.node.Ready():
		f.d.node.RestoreEndpoints(q, n.endpoints)
	default:
	}
	return n.endpoints
}

// logChange names the endpoints that are in a but not in b.
func (f *follower) logChange(q names.Query, verb string, a, b []names.Endpoint) {
	var list []string
	for _, e := range a {
		if _, inBoth := slices.BinarySearchFunc(b, e, names.Endpoint.Compare); !inBoth {
			list = append(list, describeEndpoint(q, e))
		}
	}
	if list != nil {
		f.d.events.info(kindService, "%v %s %s", q, verb, abridge(list))
	}
}

// ask looks up each name once in each interval. A slow name delays only itself.
func (f *follower) ask(ctx context.Context) error {
	var lookups sync.WaitGroup
	defer lookups.Wait()
	places := make(chan struct{}, names.MaxLookups)
	for {
		idle, o, follows := f.takeIdle()
		resolver := names.NewResolver(f.d.Loader.Resolver, o.Servers)
		for q, n := range idle {
			lookups.Go(func() {
				places <- struct{}{}
				a := resolver.Lookup(ctx, q)
				if <-places; ctx.Err() == nil {
					f.observe(q, n, a, o)
				}
			})
		}
		var next <-chan time.Time
		if follows {
			next = time.After(o.Interval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-next:
		case <-f.reloaded:
			f.update() // The first answer of a new name is shared before the second.
		}
	}
}

// takeIdle returns the names that are not being looked up, and notes that they are now.
// follows is false if the configuration has no names at all.
func (f *follower) takeIdle() (idle map[names.Query]*followedName, o names.Options, follows bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	idle = map[names.Query]*followedName{}
	for q, n := range f.names {
		if !n.asking {
			n.asking, idle[q] = true, n
		}
	}
	return idle, f.settings.DNS, len(f.names) > 0
}

func (f *follower) observe(q names.Query, n *followedName, a names.Answer, o names.Options) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n.asking = false; f.names[q] != n {
		return // A reload has removed the name.
	}
	a = f.screenLocked(f.settings, q, n, a)
	confirm, withdraw := n.tracker.Observe(a, f.d.node.Endpoints(q), o, time.Now())
	f.d.node.WriteEndpoints(q, confirm, withdraw)
}

// screenLocked returns the usable part of an answer, and notes its problems for the status.
func (f *follower) screenLocked(s *settings.Settings, q names.Query, n *followedName, a names.Answer) names.Answer {
	a, n.leftOut = s.Screen(q, a)
	switch {
	case a.Err != nil && n.failing.IsZero():
		n.failing = time.Now()
		f.d.events.warn(eventlog.Settings, "cannot resolve %v: %v", q, a.Err)
	case a.Err == nil && !n.failing.IsZero():
		f.d.events.info(eventlog.Settings, "%v resolves again", q)
	}
	if a.Err != nil {
		n.failure = a.Err.Error()
	} else {
		n.answered, n.failing, n.failure = time.Now(), time.Time{}, ""
	}
	return a
}

// serversOf lists the servers of a service. A service that took its servers from the kernel
// thus keeps those that have lost their weight since.
func (l *loaded) serversOf(id health.ServiceID) (all []netip.AddrPort) {
	i := slices.IndexFunc(l.Services, func(s health.Service) bool { return s.ID == id })
	for _, server := range l.Services[i].Servers {
		all = append(all, server.Addr)
	}
	return all
}

// serversInUse returns a function that lists the servers with a weight in the kernel. The
// function lists none if the kernel cannot be read, and configure then fails too.
func (k *keeper) serversInUse() func(health.ServiceID) []netip.AddrPort {
	list := sync.OnceValue(k.writer.List)
	return func(id health.ServiceID) (all []netip.AddrPort) {
		k.mu.Lock()
		defer k.mu.Unlock()
		if list() != nil || k.writer.Read(id, time.Now()) != nil {
			return nil
		}
		s, _ := k.writer.Service(id)
		for _, server := range s.Servers {
			if server.Weight > 0 {
				all = append(all, server.Addr)
			}
		}
		return all
	}
}
