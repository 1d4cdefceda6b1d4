package settings

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"saru/health"
	"saru/internal/checkd/api"
	"saru/internal/checkd/names"
	"saru/internal/config"
	"saru/internal/daemon/mail"
	"saru/internal/daemon/metrics"
	"saru/internal/interdaemon/inherit"
	"saru/internal/seal"
	"saru/ipvs"
)

// Settings are a validated configuration with its defaults filled in.
type Settings struct {
	health.Config
	Alerts []AlertRule
	// MaintenanceDir is the directory in which a file drains the server that it is named after.
	MaintenanceDir string
	// MaxPrograms is the number of external programs that may run at once.
	MaxPrograms int
	// Timeouts has zero for each timeout of IPVS that checkd leaves alone.
	Timeouts   ipvs.Timeouts `json:",omitzero"`
	Cluster    Cluster
	SocketPath string
	// MetricsAddr is the address at which metrics are served, metrics.Auto, or "" for none.
	MetricsAddr string
	Mail        Mail

	DNS names.Options
	// DNSQueries has the names with resolve=, each once. WithDNSServers fills in their servers.
	DNSQueries []names.Query
	// ResolvedHosts has all other names.
	ResolvedHosts []Host

	// DNSSourcesByServer has, for each server that comes from DNS, the names that stand for it.
	DNSSourcesByServer map[health.Member][]DNSSource `json:"-"`
	// UnusableEndpointReasons explains which endpoints of the DNSQueries are not servers, and why.
	UnusableEndpointReasons []string
	// SlowStartErr names the first service whose scheduler defeats its slow_start. Checks and reloads refuse
	// such a file. A start runs it as it is written, because a stored file must not leave a director without services.
	SlowStartErr error `json:"-"`
	// builder is kept for WithDNSServers. It is nil without DNSQueries.
	builder *builder
}

const (
	// maxConfigEntries bounds the services, the servers and their checks together.
	maxConfigEntries = 1_000_000
	// maxDuration bounds every duration in the file.
	maxDuration = 31 * 24 * time.Hour
)

// defaultMetricsAddr is the default of control.metrics. The ports of saru and syncd begin above
// it.
const defaultMetricsAddr = "127.0.0.1:9645"

// A builder validates a File and builds its Settings.
type builder struct {
	*Report
	result     Settings
	entryCount int
	// isOffline is true if the addresses of names are invented.
	isOffline bool
	fullNAT   inherit.FullNAT

	lookupHost         func(hostQuery) ([]netip.Addr, error)
	hostAnswers        map[hostQuery]hostAnswer
	checks             map[string]*definedCheck
	targetChecks       map[health.TargetCheckID]*health.TargetCheck
	definedAtByService map[health.ServiceID]FileLine

	dnsPoolsByService map[health.ServiceID][]*dnsPool
	poolsByName       map[names.Query][]*dnsPool
}

// Build validates f and resolves its names. It fails if r has any error afterwards, including
// those of the file's reader. Names with resolve= are left to Settings.WithDNSServers.
func (f *File) Build(ctx context.Context, resolver names.Client, r *Report) (*Settings, error) {
	servers := 0
	for _, s := range f.Services {
		servers += len(s.Servers)
	}
	offline, isOffline := resolver.(*OfflineResolver)
	b := &builder{
		isOffline:          isOffline,
		fullNAT:            f.FullNAT,
		Report:             r,
		lookupHost:         func(q hostQuery) ([]netip.Addr, error) { return resolver.LookupNetIP(ctx, q.network, q.name) },
		hostAnswers:        map[hostQuery]hostAnswer{},
		checks:             map[string]*definedCheck{},
		targetChecks:       make(map[health.TargetCheckID]*health.TargetCheck, min(servers, maxConfigEntries)),
		definedAtByService: map[health.ServiceID]FileLine{},
	}
	b.buildGlobals(f)
	b.buildDNSOptions(f)
	for _, name := range slices.Sorted(maps.Keys(f.Checks)) {
		b.checks[name] = b.buildCheck(name, f.Checks[name])
	}
	for _, s := range f.Services {
		b.addServices(s)
		if b.HasExceededLimit() {
			return nil, r.Err()
		}
	}
	for _, a := range f.Alerts {
		b.addAlert(a, nil)
	}
	for name, c := range b.checks {
		if !c.isUsed {
			b.Remarkf(c.section.Start, "no server uses check %q", name)
		}
	}
	if len(f.Services) == 0 && !f.ReplacesVRRP {
		b.Remarkf(FileLine{File: f.Start.File}, "there is no virtual service")
	}
	s := b.collectDNSNames(f)
	if isOffline {
		offline.restoreNames(r)
	}
	if err := r.Err(); err != nil {
		return nil, err
	}
	return s.WithDNSServers(nil, nil), nil
}

func (b *builder) buildGlobals(f *File) {
	s := &b.result
	s.MaintenanceDir = f.MaintenanceDir
	s.Cluster = f.Cluster
	s.Mail = f.Mail
	s.Timeouts = b.buildTimeouts(f)
	s.MaxPrograms = cmp.Or(int(f.MaxPrograms), 32)
	s.Cluster.KeyFile = cmp.Or(s.Cluster.KeyFile, "/etc/saru/cluster.key")
	s.SocketPath, s.MetricsAddr = cmp.Or(f.Control.Socket, api.DefaultSocket), valueOr(f.Control.Metrics, defaultMetricsAddr)

	b.reportIfError(f.KeyLine("control.socket"), config.CheckSocketPath("control.socket", s.SocketPath))
	b.reportIfError(f.KeyLine("control.metrics"), metrics.CheckAddress(s.MetricsAddr, defaultMetricsAddr))
	if s.Cluster.Node != "" {
		b.reportIfError(f.KeyLine("cluster.node"), config.CheckName("cluster.node", s.Cluster.Node, 64))
	}
	require := func(key, remedy string, valid func(string) bool, values ...string) {
		for _, value := range values {
			if value != "" && !valid(value) {
				b.Errorf(f.KeyLine(key), "%s = %q: use %s", key, value, remedy)
			}
		}
	}
	require("maintenance_dir", "an absolute path", filepath.IsAbs, s.MaintenanceDir)
	if err := seal.CheckKeyPath(s.Cluster.KeyFile); err != nil {
		// The other error would quote the key, in the log and in every director's verdict.
		b.reportIfError(f.KeyLine("cluster.key_file"), err)
	} else {
		require("cluster.key_file", "an absolute path", filepath.IsAbs, s.Cluster.KeyFile)
	}
	require("cluster.listen", "one IPv4 address of this director, with or without a port below 65535", isListenAddress, s.Cluster.Listen)
	require("cluster.peers", "a name or an IPv4 address, with or without a port below 65535", isDirectorAddress, s.Cluster.Peers...)
	require("cluster.gateway", "the address of a router", isUnicast, s.Cluster.Gateway)
	require("mail.server", "HOST or HOST:PORT", isHost, s.Mail.Server)
	require("mail.from", "a mail address", mail.IsMailbox, s.Mail.From)
	if len(s.Cluster.Peers) > maxPeers {
		b.Errorf(f.KeyLine("cluster.peers"), "cluster.peers has %d entries; use at most %d", len(s.Cluster.Peers), maxPeers)
	}
}

func isHost(s string) bool {
	host, _, err := SplitPort(s)
	addr, _ := netip.ParseAddr(host)
	return err == nil && (addr.IsValid() || hostNamePattern.MatchString(host))
}

// reportIfError reports whether err is nil, and otherwise records it.
func (b *builder) reportIfError(at FileLine, err error) bool {
	if err != nil {
		b.Errorf(at, "%v", err)
	}
	return err == nil
}

// reserveEntries counts n more entries, and reports whether they are within the limit.
func (b *builder) reserveEntries(at FileLine, n int) bool {
	b.entryCount += n
	if b.entryCount > maxConfigEntries {
		b.RefuseAtLimit(at, "the configuration has more than %d services, servers and checks of servers; use fewer checks, or divide the services among directors", maxConfigEntries)
	}
	return b.entryCount <= maxConfigEntries
}

// validateChoice validates a key that has one of some values, and returns the value. The first
// known value is the default.
func (b *builder) validateChoice(o *SectionOrigin, key, value string, known ...string) string {
	if value != "" && !slices.Contains(known, value) {
		b.Errorf(o.KeyLine(key), "%s = %q: use one of %s", key, value, strings.Join(known, ", "))
	}
	return cmp.Or(value, known[0])
}

func (b *builder) validateDuration(o *SectionOrigin, key string, d config.Duration, least time.Duration) time.Duration {
	if d.Std() < least || d.Std() > maxDuration {
		b.Errorf(o.KeyLine(key), "%s = %q: use %v to 31 days", key, d, least)
	}
	return d.Std()
}

func valueOr[T any](p *T, otherwise T) T {
	if p == nil {
		return otherwise
	}
	return *p
}

// ClusterPort is the default port of cluster.listen. checkd also uses the next one, and
// saru's ports begin above that.
const ClusterPort = 7944

const maxPeers = 64

// isDirectorAddress accepts a host that gossip can reach, with a port that has a successor.
func isDirectorAddress(s string) bool {
	host, port, _ := SplitPort(s)
	if addr, err := netip.ParseAddr(host); err == nil && (!addr.Is4() || !isUnicast(host)) {
		return false
	}
	return isHost(s) && port < 65535
}

func isListenAddress(s string) bool {
	host, _, _ := SplitPort(s)
	return isDirectorAddress(s) && isUnicast(host)
}

func isUnicast(s string) bool {
	addr, err := netip.ParseAddr(s)
	return err == nil && !addr.IsUnspecified() && !addr.IsMulticast()
}
