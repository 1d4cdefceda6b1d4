package settings

import (
	"cmp"
	"errors"
	"net/netip"
	"os"
	"slices"
	"time"

	"saru/internal/config"
	"saru/partition/nft"
)

const (
	// DefaultPath is the configuration file, unless --config names another.
	DefaultPath = "/etc/saru/saru.toml"

	// DefaultPort is the TCP and UDP port of gossip. Heartbeats use the next port.
	DefaultPort = 7946

	// GossipKeyPurpose is the label from which package seal derives the keys of saru's gossip.
	GossipKeyPurpose = "gossip"

	// maxFragments is the upper limit of share.fragments. A link of 100 Gbit/s carries fewer
	// in a second.
	maxFragments = 100_000_000

	defaultLease = 300 * time.Millisecond
)

// A File is the configuration file.
type File struct {
	Cluster ClusterSection `toml:"cluster"`
	Share   ShareSection   `toml:"share"`
	Timing  TimingSection  `toml:"timing"`
	Control ControlSection `toml:"control"`
	Notify  NotifySection  `toml:"notify"`
	Track   []TrackSection `toml:"track,omitempty"`

	// additionalShares holds the other [[share]] sections, ordered by id. The section with the
	// lowest id is in Share.
	additionalShares []ShareSection
	// director is the address for which selectOwnSections has selected, if it had to.
	director netip.Addr
	// isOffline makes the validation assume that the machine has whatever the file names.
	isOffline bool
	// awaitsOwnAddress means that the sections may be another director's.
	awaitsOwnAddress bool
	// setsKeepConns tells timing.keep_connections from the default of the same value.
	setsKeepConns bool
}

// A ClusterSection holds the keys of the section [cluster] of saru.toml.
type ClusterSection struct {
	Name      string   `toml:"name"`
	NodeName  string   `toml:"node"`
	BindAddr  string   `toml:"bind"`
	JoinAddrs []string `toml:"join"`
	KeyFile   string   `toml:"key_file"`
	Role      string   `toml:"role"`
	Quorum    string   `toml:"quorum"`
	Voters    []string `toml:"voters"`
	Weight    int      `toml:"weight"`
	PingNodes []string `toml:"ping"`
}

// A ShareSection holds the keys of the section [share] of saru.toml, or of one of several
// sections [[share]].
type ShareSection struct {
	ID                    int             `toml:"id"`
	Addresses             []string        `toml:"addresses"`
	Interface             string          `toml:"interface"`
	HashedField           string          `toml:"sense"`
	BucketMethod          string          `toml:"method"`
	Gather                string          `toml:"gather"`
	BucketCount           int             `toml:"buckets"`
	MAC                   string          `toml:"mac"`
	Mode                  string          `toml:"mode"`
	PreferredOwners       []string        `toml:"prefer"`
	Failback              *bool           `toml:"failback"`
	Priorities            []int           `toml:"priorities"`
	FailbackDelay         config.Duration `toml:"failback_delay"`
	LocalOn               string          `toml:"local"`
	NonlocalBind          bool            `toml:"nonlocal_bind"`
	Accept                *bool           `toml:"accept"`
	Routes                []string        `toml:"routes"`
	Rules                 []string        `toml:"rules"`
	NextHops              []string        `toml:"next_hops"`
	Backend               string          `toml:"backend"`
	XDP                   bool            `toml:"xdp"`
	FastPath              string          `toml:"fast_path"`
	FullNAT               bool            `toml:"full_nat"`
	TrafficTarget         string          `toml:"target"`
	MaxFragmentsPerSecond int             `toml:"fragments"`
	ProbeMode             string          `toml:"probe"`
	Services              []string        `toml:"services"`
	ProbePorts            []int           `toml:"probe_ports"`
	Inside                *InsideSection  `toml:"inside"`
	Route                 RouteSection    `toml:"route"`
	Notify                *NotifySection  `toml:"notify"`

	Overrides []OverrideSection `toml:"override,omitempty"`

	// hasDefaultMode is set if the share names no mode.
	hasDefaultMode bool
}

// An InsideSection holds the keys of the section [share.inside] of saru.toml.
type InsideSection struct {
	Interface string   `toml:"interface"`
	Address   string   `toml:"address"`
	MAC       string   `toml:"mac"`
	Networks  []string `toml:"networks"`
}

// A TimingSection holds the keys of the section [timing] of saru.toml.
type TimingSection struct {
	Profile         string          `toml:"profile"`
	Lease           LeaseDuration   `toml:"lease"`
	MaxLease        config.Duration `toml:"max_lease"`
	TrustPing       bool            `toml:"trust_ping"`
	MaxWaitForSyncd config.Duration `toml:"delay"`
	TCPResetDelay   config.Duration `toml:"reset_delay"`
	KeepConnsFor    config.Duration `toml:"keep_connections"`
}

// A ControlSection holds the keys of the section [control] of saru.toml.
type ControlSection struct {
	Socket       string `toml:"socket"`
	MetricsAddr  string `toml:"metrics"`
	SyncdSocket  string `toml:"syncd"`
	CheckdSocket string `toml:"checkd"`
	Debug        bool   `toml:"debug"`
	// ExpectedDaemons names the daemons whose absence is a fault even if they never ran.
	ExpectedDaemons []string `toml:"expect"`
	// UnmatchedAddrs names the addresses that are meant to have only a share or only a service.
	UnmatchedAddrs []string `toml:"unmatched"`
}

// The values of share.backend, which selects the packet filter.
const (
	BackendNftables = "nftables"
	BackendNfqueue  = "nfqueue"
	BackendBPF      = "bpf"
	// BackendAuto takes BPF where that is safe, and otherwise nftables.
	BackendAuto = "auto"
)

// The values of share.probe.
const (
	// ProbeAndGiveShareAway probes the other directors, and gives the share away if clients
	// get no answer through this one.
	ProbeAndGiveShareAway = "act"
	// ProbeAndReportOnly probes, but only reports the results.
	ProbeAndReportOnly = "show"
	// ProbeOff sends no probes, and reports the other directors' results.
	ProbeOff = "off"
)

// DefaultFile returns a configuration of defaults: a cluster of one. ChooseMode and FailsBack have
// the defaults that depend on other keys.
func DefaultFile() File {
	var f File
	f.Cluster = ClusterSection{Name: "saru", Role: "director", Quorum: "lan", Weight: 100}
	f.Share = ShareSection{
		ID: 1, HashedField: "src-port", BucketMethod: "hash", BucketCount: 256, Mode: ModeForward.String(), Backend: BackendNftables, FastPath: FastPathOff, TrafficTarget: "ipvs",
		MaxFragmentsPerSecond: nft.DefaultFragments, ProbeMode: ProbeAndGiveShareAway, Failback: new(true), Gather: GatherAll.String(), LocalOn: LocalOnAll,
		Accept: new(true), Route: defaultRouteSection(),
	}
	f.Timing.Profile = "default"
	f.Timing.Lease = LeaseDuration(defaultLease)
	f.Timing.MaxWaitForSyncd = config.Duration(30 * time.Second)
	f.Timing.KeepConnsFor = config.Duration(defaultKeepConnsFor)
	f.Timing.MaxLease = config.Duration(defaultLease)
	f.Control.Socket = "/run/saru/saru.sock"
	f.Control.MetricsAddr = "127.0.0.1:9646"
	f.Control.SyncdSocket = "/run/saru/syncd.sock"
	f.Control.CheckdSocket = "/run/saru/checkd.sock"
	f.Notify.Timeout = config.Duration(defaultNotifyTimeout)
	return f
}

// multiShareFile is a File with [[share]] in place of [share].
type multiShareFile struct {
	Cluster ClusterSection `toml:"cluster"`
	Share   []ShareSection `toml:"share"`
	Timing  TimingSection  `toml:"timing"`
	Control ControlSection `toml:"control"`
	Notify  NotifySection  `toml:"notify"`
	Track   []TrackSection `toml:"track,omitempty"`
}

// readFile reads the configuration at path. It returns the defaults if path is DefaultPath and
// does not exist.
func readFile(path string) (_ File, text []byte, err error) {
	text, err = config.ReadFile(path)
	if path == DefaultPath && errors.Is(err, os.ErrNotExist) {
		return DefaultFile(), nil, nil
	} else if err != nil {
		return File{}, nil, err
	}
	f, err := parseFile(path, text)
	f.noteWrittenKeys(text)
	return f, text, err
}

func (f *File) noteWrittenKeys(text []byte) {
	var keys struct {
		Timing struct {
			KeepConnsFor any `toml:"keep_connections"`
		}
	}
	config.Peek(text, &keys)
	f.setsKeepConns = keys.Timing.KeepConnsFor != nil
}

func parseFile(path string, text []byte) (File, error) {
	f := DefaultFile()
	if !config.HasArray(text, "share") {
		f.Share.Mode, f.Share.Failback = "", nil
		err := config.Parse(path, string(text), &f)
		f.Share.fillDependentDefaults()
		return f, err
	}
	m := multiShareFile{Cluster: f.Cluster, Timing: f.Timing, Control: f.Control, Notify: f.Notify}
	if err := config.Parse(path, string(text), &m); err != nil {
		return f, err
	}
	if len(m.Share) == 0 {
		return f, config.Invalidf("%s: share = [] names no share; remove the key for none, or write [[share]] sections", path)
	}
	for i := range m.Share {
		m.Share[i].fillDefaults(&f.Share)
	}
	slices.SortStableFunc(m.Share, func(a, b ShareSection) int { return cmp.Compare(a.ID, b.ID) })
	return File{Cluster: m.Cluster, Share: m.Share[0], Timing: m.Timing, Control: m.Control, Notify: m.Notify, Track: m.Track, additionalShares: m.Share[1:]}, nil
}

// fillDefaults sets unset keys to their defaults.
func (s *ShareSection) fillDefaults(d *ShareSection) {
	s.ID = cmp.Or(s.ID, d.ID)
	s.BucketCount = cmp.Or(s.BucketCount, d.BucketCount)
	s.MaxFragmentsPerSecond = cmp.Or(s.MaxFragmentsPerSecond, d.MaxFragmentsPerSecond)
	s.HashedField = cmp.Or(s.HashedField, d.HashedField)
	s.BucketMethod = cmp.Or(s.BucketMethod, d.BucketMethod)
	s.Backend = cmp.Or(s.Backend, d.Backend)
	s.FastPath = cmp.Or(s.FastPath, d.FastPath)
	s.TrafficTarget = cmp.Or(s.TrafficTarget, d.TrafficTarget)
	s.ProbeMode = cmp.Or(s.ProbeMode, d.ProbeMode)
	s.Gather = cmp.Or(s.Gather, d.Gather)
	s.LocalOn = cmp.Or(s.LocalOn, d.LocalOn)
	s.Accept = cmp.Or(s.Accept, d.Accept)
	s.Route.fillDefaults()
	s.fillDependentDefaults()
}

// ReadControlSocketPath returns the control socket that the configuration at path names, even
// if other keys are invalid.
func ReadControlSocketPath(path string) (string, error) {
	socket := DefaultFile().Control.Socket
	if path == DefaultPath && !fileExists(path) {
		return socket, nil
	}
	return config.ReadSocketPath(path, socket)
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
