package settings

import (
	"cmp"
	"context"
	"maps"
	"net/mail"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"saru/health"
	"saru/internal/checkd/api"
	"saru/internal/checkd/names"
	"saru/internal/config"
	"saru/internal/metrics"
)

// Settings are a validated configuration with its defaults filled in.
type Settings struct {
	health.Config
	Alerts      []AlertRule
	Maintenance string // a file in this directory drains the server that it is named after
	MaxPrograms int    // external programs that may run at once
	Cluster     Cluster
	Socket      string
	Metrics     string // "" for none
	Mail        Mail

	DNS     names.Options
	Queries []names.Query // Queries has the names with resolve=, each once. Expand fills in their servers.
	Hosts   []Host        // Hosts has all other names.

	Found   map[health.Member][]Found `json:"-"`
	LeftOut []string                  // LeftOut says which endpoints of the Queries are not servers, and why.
	builder *builder                  // builder is kept for Expand, and is nil without Queries.
}

const (
	maxEntries  = 1_000_000           // services, servers and their checks together
	maxDuration = 31 * 24 * time.Hour // of any key
)

const defaultMetrics = "127.0.0.1:9645" // saru's and syncd's ports begin above it

type builder struct {
	*Report
	out     Settings
	entries int

	lookup   func(query) ([]netip.Addr, error)
	names    map[query]answer
	checks   map[string]*check
	probes   map[health.TargetCheckID]*health.TargetCheck
	services map[health.ServiceID]Place

	pools       map[health.ServiceID][]*pool
	poolsByName map[names.Query][]*pool
}

// Build validates f and resolves its names. It fails if r has any error afterwards,
// including those of the file's reader. Names with resolve= are left to Settings.Expand.
func (f *File) Build(ctx context.Context, resolver Resolver, r *Report) (*Settings, error) {
	servers := 0
	for _, s := range f.Services {
		servers += len(s.Servers)
	}
	b := &builder{
		Report:   r,
		lookup:   func(q query) ([]netip.Addr, error) { return resolver.LookupNetIP(ctx, q.network, q.name) },
		names:    map[query]answer{},
		checks:   map[string]*check{},
		probes:   make(map[health.TargetCheckID]*health.TargetCheck, min(servers, maxEntries)),
		services: map[health.ServiceID]Place{},
	}
	b.globals(f)
	b.dns(f)
	for _, name := range slices.Sorted(maps.Keys(f.Checks)) {
		b.checks[name] = b.check(name, f.Checks[name])
	}
	for _, s := range f.Services {
		b.service(s)
	}
	for _, a := range f.Alerts {
		b.alert(a, nil)
	}
	for name, c := range b.checks {
		if !c.used {
			b.Remarkf(c.file.Start, "no server uses check %q", name)
		}
	}
	if len(f.Services) == 0 {
		b.Remarkf(Place{File: f.Start.File}, "there is no virtual service")
	}
	s := b.finishNames(f)
	if err := r.Err(); err != nil {
		return nil, err
	}
	return s.Expand(nil, nil), nil
}

func (b *builder) globals(f *File) {
	s := &b.out
	s.Maintenance, s.Cluster, s.Mail = f.Maintenance, f.Cluster, f.Mail
	s.MaxPrograms = cmp.Or(int(f.MaxPrograms), 32)
	s.Cluster.KeyFile = cmp.Or(s.Cluster.KeyFile, "/etc/saru/cluster.key")
	s.Socket, s.Metrics = cmp.Or(f.Control.Socket, api.DefaultSocket), valueOr(f.Control.Metrics, defaultMetrics)

	b.ok(f.At("control.socket"), config.CheckSocketPath("control.socket", s.Socket))
	b.ok(f.At("control.metrics"), metrics.CheckAddress(s.Metrics, defaultMetrics))
	if s.Cluster.Node != "" {
		b.ok(f.At("cluster.node"), config.CheckName("cluster.node", s.Cluster.Node, 64))
	}
	require := func(key, cure string, valid func(string) bool, values ...string) {
		for _, value := range values {
			if value != "" && !valid(value) {
				b.Errorf(f.At(key), "%s = %q: use %s", key, value, cure)
			}
		}
	}
	require("maintenance_dir", "an absolute path", filepath.IsAbs, s.Maintenance)
	require("cluster.key_file", "an absolute path", filepath.IsAbs, s.Cluster.KeyFile)
	require("cluster.listen", "one IPv4 address of this director, with or without a port below 65535", isOwnAddress, s.Cluster.Listen)
	require("cluster.peers", "a name or an IPv4 address, with or without a port below 65535", isDirector, s.Cluster.Peers...)
	require("cluster.gateway", "the address of a router", isUnicast, s.Cluster.Gateway)
	require("mail.server", "HOST or HOST:PORT", isHost, s.Mail.Server)
	require("mail.from", "a mail address", isMailbox, s.Mail.From)
	if len(s.Cluster.Peers) > maxPeers {
		b.Errorf(f.At("cluster.peers"), "cluster.peers has %d entries; use at most %d", len(s.Cluster.Peers), maxPeers)
	}
}

func isHost(s string) bool {
	host, _, err := SplitPort(s)
	addr, _ := netip.ParseAddr(host)
	return err == nil && (addr.IsValid() || hostName.MatchString(host))
}

// isMailbox accepts a mail address or a local user, but nothing that a mailer would
// take for an option.
func isMailbox(s string) bool {
	if !strings.Contains(s, "@") {
		s += "@localhost"
	}
	_, err := mail.ParseAddress(s)
	return err == nil && s[0] != '-'
}

// ok records err, and reports whether it is nil.
func (b *builder) ok(at Place, err error) bool {
	if err != nil {
		b.Errorf(at, "%v", err)
	}
	return err == nil
}

// room counts n more entries, and reports whether they are within the limit.
func (b *builder) room(at Place, n int) bool {
	if b.entries += n; b.entries > maxEntries {
		b.Errorf(at, "the configuration has more than %d services, servers and checks of servers; use fewer checks, or divide the services among directors", maxEntries)
	}
	return b.entries <= maxEntries
}

// choice validates a key that has one of some values. The first is the default.
func (b *builder) choice(o *Origin, key, value string, known ...string) string {
	if value != "" && !slices.Contains(known, value) {
		b.Errorf(o.At(key), "%s = %q: use one of %s", key, value, strings.Join(known, ", "))
	}
	return cmp.Or(value, known[0])
}

func (b *builder) duration(o *Origin, key string, d config.Duration, least time.Duration) time.Duration {
	if d.Std() < least || d.Std() > maxDuration {
		b.Errorf(o.At(key), "%s = %q: use %v to 31 days", key, d, least)
	}
	return d.Std()
}

func valueOr[T any](p *T, otherwise T) T {
	if p == nil {
		return otherwise
	}
	return *p
}
