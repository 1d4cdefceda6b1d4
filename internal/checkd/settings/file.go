package settings

import (
	"crypto/sha256"
	"net/netip"
	"strconv"
	"time"

	"saru/health"
	"saru/internal/config"
	"saru/internal/interdaemon/inherit"
)

// A File is a configuration as it is written. Zero values stand for the defaults.
// packaging/checkd.toml describes the keys.
type File struct {
	SectionOrigin  `toml:"-"`
	LdirectordPath string            `toml:"ldirectord,omitempty"`
	MaintenanceDir string            `toml:"maintenance_dir,omitempty"`
	MaxPrograms    uint16            `toml:"max_programs,omitempty"`
	Timeouts       Timeouts          `toml:"timeouts,omitempty"`
	Cluster        Cluster           `toml:"cluster,omitempty"`
	Control        Control           `toml:"control,omitempty"`
	DNS            DNS               `toml:"dns,omitempty"`
	Mail           Mail              `toml:"mail,omitempty"`
	Checks         map[string]*Check `toml:"check,omitempty"`
	Services       []*Service        `toml:"service,omitempty"`
	Alerts         []*Alert          `toml:"alert,omitempty"`

	// StaysInForeground is true if "ldirectord start" stays in the foreground.
	StaysInForeground bool `toml:"-"`

	// IsImporting is true if another program's file is read to be written as TOML. Only then
	// may its reader use keys that version 0.2.0 lacks. Such keys change the IDs of checks,
	// and directors of both versions must agree on a file that they run as it is.
	IsImporting bool `toml:"-"`
	// ReplacesVRRP is true if keepalived's VRRP or heartbeat is converted too. The remarks then name what that
	// conversion loses.
	ReplacesVRRP bool `toml:"-"`
	// FullNAT comes from saru.toml.
	FullNAT inherit.FullNAT `toml:"-" json:"-"`
	// LoneFallbacks has the sorry servers of the services that were left out for lack of real servers.
	LoneFallbacks []netip.Addr `toml:"-" json:"-"`

	// checkNameByDigest has the names of the added checks by the hash of their content.
	checkNameByDigest map[[sha256.Size]byte]string
}

// Cluster names the directors that share the checks. Without peers checkd is alone.
type Cluster struct {
	Node    string     `toml:"node,omitempty"`
	Listen  string     `toml:"listen,omitempty"`
	Peers   StringList `toml:"peers,omitempty"`
	KeyFile string     `toml:"key_file,omitempty"`
	Gateway string     `toml:"gateway,omitempty"`

	// InheritedDirectors replaces Peers, if the directors come from saru.toml.
	InheritedDirectors *inherit.Values `toml:"-" json:"-"`
	// GuardsKeys makes a reload refuse keys that would cut checkd off from a peer. It is true if
	// checkd inherits from saru.toml, which no checkd of 0.2.0 did, and for 'saru reload'.
	GuardsKeys bool `toml:"-" json:"-"`
}

// ListDirectors returns the configured directors, with commas between them.
func (c *Cluster) ListDirectors() string {
	if v := c.InheritedDirectors; v != nil {
		return inherit.Join(v.Nodes)
	}
	return inherit.Join(c.Peers)
}

// Control sets where checkd answers queries.
type Control struct {
	Socket  string  `toml:"socket,omitempty"`
	Metrics *string `toml:"metrics,omitempty"`
}

// Mail sets how alerts are mailed. Without a server they go to the local mailer.
type Mail struct {
	From   string `toml:"from,omitempty"`
	Server string `toml:"server,omitempty"`
}

// A Check is a section [check.NAME]. Exactly one of its protocols is set.
type Check struct {
	SectionOrigin `toml:"-" json:"-"`

	Connect    *health.Plain   `toml:"connect,omitempty,inline"`
	Path       *health.Path    `toml:"path,omitempty,inline"`
	Ping       *health.Ping    `toml:"ping,omitempty,inline"`
	TCP        *health.TCP     `toml:"tcp,omitempty,inline"`
	UDP        *health.UDP     `toml:"udp,omitempty,inline"`
	HTTP       *health.HTTP    `toml:"http,omitempty,inline"`
	HTTPS      *health.HTTP    `toml:"https,omitempty,inline"`
	HTTPProxy  *health.HTTP    `toml:"http_proxy,omitempty,inline"`
	GRPC       *health.GRPC    `toml:"grpc,omitempty,inline"`
	SMTP       *health.SMTP    `toml:"smtp,omitempty,inline"`
	Submission *health.SMTP    `toml:"submission,omitempty,inline"`
	POP        *health.Mailbox `toml:"pop,omitempty,inline"`
	POPS       *health.Mailbox `toml:"pops,omitempty,inline"`
	IMAP       *health.Mailbox `toml:"imap,omitempty,inline"`
	IMAPS      *health.Mailbox `toml:"imaps,omitempty,inline"`
	FTP        *health.FTP     `toml:"ftp,omitempty,inline"`
	NNTP       *health.Plain   `toml:"nntp,omitempty,inline"`
	LDAP       *health.LDAP    `toml:"ldap,omitempty,inline"`
	LDAPS      *health.LDAP    `toml:"ldaps,omitempty,inline"`
	DNS        *health.DNS     `toml:"dns,omitempty,inline"`
	MySQL      *health.SQL     `toml:"mysql,omitempty,inline"`
	PostgreSQL *health.SQL     `toml:"pgsql,omitempty,inline"`
	Oracle     *health.SQL     `toml:"oracle,omitempty,inline"`
	RADIUS     *health.RADIUS  `toml:"radius,omitempty,inline"`
	SIP        *health.SIP     `toml:"sip,omitempty,inline"`
	Program    *health.Program `toml:"program,omitempty,inline"`
	Agent      *health.Agent   `toml:"agent,omitempty,inline"`

	Address         string           `toml:"address,omitempty"`
	Port            uint16           `toml:"port,omitempty"`
	Interval        *config.Duration `toml:"interval,omitempty"`
	Timeout         *config.Duration `toml:"timeout,omitempty"`
	RetryInterval   *config.Duration `toml:"retry_interval,omitempty"`
	Fall            *int             `toml:"fall,omitempty"`
	Rise            *int             `toml:"rise,omitempty"`
	Damping         config.Duration  `toml:"damping,omitempty"`
	ConnectOnlyRuns uint16           `toml:"connects,omitempty"`
	Source          StringList       `toml:"source,omitempty"`
	Interface       string           `toml:"interface,omitempty"`
	Mark            uint32           `toml:"mark,omitempty"`

	ProxyProtocol string             `toml:"proxy_protocol,omitempty"`
	SecretFiles   *map[string]string `toml:"secret_files,omitempty,inline"`
}

// SetTiming sets the timing of an imported check. In all the programs that checkd
// replaces, one pass brings a server back.
func (c *Check) SetTiming(interval, timeout time.Duration, fall int) {
	c.Interval, c.Timeout = new(config.Duration(interval)), new(config.Duration(timeout))
	c.Fall, c.Rise = &fall, new(1)
}

// A Service is a section [[service]]: one virtual service for each address and mark.
type Service struct {
	SectionOrigin      `toml:"-"`
	Name               string           `toml:"name,omitempty"`
	Listen             StringList       `toml:"listen,omitempty"`
	Marks              FirewallMarks    `toml:"mark,omitempty"`
	IPv6               bool             `toml:"ipv6,omitempty"`
	Protocol           string           `toml:"protocol,omitempty"`
	Scheduler          string           `toml:"scheduler,omitempty"`
	SchedulerFlags     StringList       `toml:"flags,omitempty"`
	OnePacket          bool             `toml:"one_packet,omitempty"`
	PersistenceTimeout config.Duration  `toml:"persistent,omitempty"`
	Netmask            string           `toml:"netmask,omitempty"`
	PersistenceEngine  string           `toml:"persistence_engine,omitempty"`
	ForwardingMethod   string           `toml:"forward,omitempty"`
	CheckNames         StringList       `toml:"check,omitempty"`
	CheckPort          uint16           `toml:"port,omitempty"`
	HasOnePrimary      bool             `toml:"primary,omitempty"`
	EndsConnections    bool             `toml:"end_connections,omitempty"`
	Quiesce            *bool            `toml:"quiesce,omitempty"`
	FailOpen           *bool            `toml:"fail_open,omitempty"`
	Quorum             uint32           `toml:"quorum,omitempty"`
	Hysteresis         uint32           `toml:"hysteresis,omitempty"`
	SlowStart          *config.Duration `toml:"slow_start,omitempty"`
	Fallback           string           `toml:"fallback,omitempty"`
	Servers            StringList       `toml:"servers,omitempty,multiline"`
	Alerts             []*Alert         `toml:"alert,omitempty"`

	// These describe a service of another program. KeptConnections is true if that program has left a
	// failed server or the idle fallback in IPVS.
	KeptConnections bool `toml:"-"`
	hasChecks       bool
}

// AlertTimeout bounds one mail, or one run of an alert's program.
const AlertTimeout = 30 * time.Second

// An Alert is a section [[alert]] or [[service.alert]].
type Alert struct {
	SectionOrigin      `toml:"-"`
	Recipients         StringList      `toml:"mail,omitempty"`
	Command            string          `toml:"run,omitempty"`
	CallingConvention  string          `toml:"convention,omitempty"`
	User               string          `toml:"user,omitempty"`
	Events             StringList      `toml:"on,omitempty"`
	Server             string          `toml:"server,omitempty"`
	FirstAlertDelay    config.Duration `toml:"after,omitempty"`
	RepeatInterval     config.Duration `toml:"every,omitempty"`
	MaxAlertsPerOutage uint16          `toml:"limit,omitempty"`
}

// A StringList is a list of strings. A single one needs no brackets.
type StringList []string

// UnmarshalText reads the form without brackets.
func (l *StringList) UnmarshalText(text []byte) error {
	*l = StringList{string(text)}
	return nil
}

// FirewallMarks is a list of firewall marks. A single one needs no brackets.
type FirewallMarks []uint32

// UnmarshalText reads the form without brackets. A bad value becomes the invalid mark 0:
// Build knows its line, and the decoder does not.
func (m *FirewallMarks) UnmarshalText(text []byte) error {
	n, err := strconv.ParseUint(string(text), 0, 32)
	if err != nil {
		n = 0
	}
	*m = FirewallMarks{uint32(n)}
	return nil
}
