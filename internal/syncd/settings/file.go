package settings

import (
	"cmp"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/daemon/metrics"
	"saru/internal/interdaemon/inherit"
	"saru/internal/kernel/memlimit"
	"saru/internal/netif"
	"saru/internal/seal"
	"saru/internal/syncd/source"
	"saru/syncproto/legacy"
	"saru/syncproto/peer"
)

// DefaultConfigPath is the default location of the configuration.
const DefaultConfigPath = "/etc/saru/syncd.toml"

// DefaultMirrorLimit returns the mirror's capacity without kernel.limit, for so many bytes of memory.
func DefaultMirrorLimit(memory uint64) int {
	// A connection takes 340 bytes in the kernel and up to 75 in the mirror.
	const bytesPerConn, minLimit = 512, 4 << 20
	return int(min(max(memory/bytesPerConn, minLimit), maxMirrorLimit))
}

// DefaultMaxDelay is the default of sync.max_delay.
const DefaultMaxDelay = 50 * time.Millisecond

// A File is syncd.toml as it is written. packaging/syncd.toml explains the keys.
type File struct {
	Sync struct {
		Node      string          `toml:"node"`
		Interface string          `toml:"interface"`
		Group     string          `toml:"group"`
		Peers     []string        `toml:"peers"`
		KeyFile   string          `toml:"key_file"`
		MaxDelay  config.Duration `toml:"max_delay"`
	} `toml:"sync"`
	Kernel struct {
		Source string          `toml:"source"`
		Limit  int             `toml:"limit"`
		Defer  config.Duration `toml:"defer"`
	} `toml:"kernel"`
	Filter struct {
		Services []string `toml:"services"`
		Except   []string `toml:"except"`
	} `toml:"filter"`
	Legacy struct {
		Interface string          `toml:"interface"`
		Group     string          `toml:"group"`
		Ports     int             `toml:"ports"`
		SyncID    int             `toml:"syncid"`
		Version   int             `toml:"version"`
		Resend    config.Duration `toml:"resend"`
	} `toml:"legacy"`
	Control struct {
		Socket  string `toml:"socket"`
		Saru    string `toml:"saru"`
		Metrics string `toml:"metrics"`
		Debug   bool   `toml:"debug"`
	} `toml:"control"`
}

// DefaultFile returns the defaults for keys that the file omits.
func DefaultFile() File {
	var f File
	f.Sync.Group = peer.DefaultGroup.String()
	f.Sync.KeyFile = "/etc/saru/cluster.key"
	f.Sync.MaxDelay = config.Duration(DefaultMaxDelay)
	f.Kernel.Source = "auto"
	f.Legacy.Group = legacy.DefaultGroup.String()
	f.Legacy.Ports = 1
	f.Legacy.Version = 1
	f.Legacy.Resend = config.Duration(time.Minute)
	f.Control.Socket = "/run/saru/syncd.sock"
	f.Control.Saru = "/run/saru/saru.sock"
	f.Control.Metrics = "127.0.0.1:9647"
	return f
}

// maxFirstPacketDelay bounds the delay of a client's first packet. It is far below one second,
// after which the client retransmits.
const maxFirstPacketDelay = 200 * time.Millisecond

// maxMirrorLimit is the highest value of kernel.limit: the most entries that the mirror can
// address.
const maxMirrorLimit = 1 << 30

// Load reads and checks the configuration at path. It does not look at the network, which may
// come up later, so only the name is set in UDP.Interface.
func Load(path string) (*Settings, error) {
	s, err := LoadWithoutKeys(path)
	if err != nil {
		return nil, err
	}
	if s.Keys, err = seal.LoadKeyring(s.KeyFile); err != nil {
		return nil, err
	}
	return s, nil
}

// LoadWithoutKeys is Load for a configuration whose key file may not be in place yet.
func LoadWithoutKeys(path string) (*Settings, error) {
	f := DefaultFile()
	// saru.toml comes before this key's default.
	f.Sync.KeyFile = ""
	text, err := config.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if err := config.Parse(path, string(text), &f); err != nil {
		return nil, err
	}
	saru := inherit.Read(path)
	inherited, err := f.inheritFrom(saru)
	if err != nil {
		return nil, err
	}
	origins := f.fillInherited(path, inherited)
	s, err := f.check(inherited)
	if err != nil {
		return nil, err
	}
	s.SysctlClaimsDir, s.HasFullNAT = saru.FindFullNAT()
	if s.HasFullNAT && s.MaxFirstPacketDelay > 0 {
		return nil, config.Invalidf("kernel.defer: under share.full_nat a packet gets its source only after it was held back; remove the key")
	}
	s.Origins = origins
	s.Text = text
	return s, nil
}

func (f *File) check(inherited *inherit.Values) (*Settings, error) {
	s := &Settings{KeyFile: f.Sync.KeyFile, Node: f.Sync.Node, MirrorLimit: cmp.Or(f.Kernel.Limit, DefaultMirrorLimit(memlimit.Bytes())), ControlSocket: f.Control.Socket, SaruSocket: f.Control.Saru, MetricsAddr: f.Control.Metrics}
	s.GuardsKeys = inherited != nil
	if !f.namesDirectors() {
		s.InheritedDirectors = inherited
	}
	for _, step := range []func(*Settings) error{f.checkNode, f.checkPeers, f.checkInterface, f.checkMaxDelay, f.checkKernel, f.checkFilter, f.checkLegacy, f.checkControl} {
		if err := step(s); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (f *File) checkNode(s *Settings) error {
	if s.Node == "" {
		name, err := os.Hostname()
		if err != nil {
			return config.Invalidf("sync.node: no host name to use: %v; set it", err)
		}
		s.Node, s.nodeIsDefault = name, true
	}
	return config.CheckName("sync.node", s.Node, peer.MaxName)
}

func (f *File) checkPeers(s *Settings) error {
	group, err := netip.ParseAddrPort(f.Sync.Group)
	if err != nil || !isMulticastGroup(group) {
		return config.Invalidf("sync.group = %q: must be a multicast address with a port, such as %q or %q", f.Sync.Group, peer.DefaultGroup, peer.DefaultGroup6)
	}
	s.UDP.Group = group
	if s.InheritedDirectors != nil {
		s.inheritPeers()
	}
	for _, p := range f.Sync.Peers {
		ap, err := parsePeer(p, group.Port())
		if err != nil {
			return err
		}
		if len(s.UDP.Peers) > 0 && ap.Addr().Is4() != s.UDP.Peers[0].Addr().Is4() {
			return config.Invalidf("sync.peers: %v and %v: must all be of one address family", s.UDP.Peers[0].Addr(), ap.Addr())
		}
		if slices.Contains(s.UDP.Peers, ap) {
			return config.Invalidf("sync.peers names %q twice; remove one", p)
		}
		s.UDP.Peers = append(s.UDP.Peers, ap)
	}
	return nil
}

// isMulticastGroup reports whether a is usable as a multicast address with a port.
func isMulticastGroup(a netip.AddrPort) bool {
	return a.Addr().IsMulticast() && !a.Addr().Is4In6() && a.Addr().Zone() == "" && a.Port() != 0
}

func parsePeer(p string, port uint16) (netip.AddrPort, error) {
	ap, err := netip.ParseAddrPort(p)
	if err != nil {
		var a netip.Addr
		a, err = netip.ParseAddr(p)
		ap = netip.AddrPortFrom(a, port)
	}
	if err != nil || ap.Addr().Is4In6() || ap.Addr().IsMulticast() || ap.Port() == 0 {
		return ap, config.Invalidf("sync.peers: %q: must be the address of another director, such as \"10.9.0.3\"", p)
	}
	return ap, nil
}

func (f *File) checkInterface(s *Settings) error {
	if f.Sync.Interface == "" {
		if len(s.UDP.Peers) == 0 {
			return config.Invalidf("sync.interface is not set; name the interface on the directors' common LAN, or list the other directors in sync.peers, or in cluster.join of a saru.toml in the same folder")
		}
		return nil
	}
	s.UDP.Interface = &net.Interface{Name: f.Sync.Interface}
	return checkInterfaceName("sync.interface", f.Sync.Interface)
}

// checkInterfaceName refuses a name that no interface can ever have, so that syncd does not
// wait for it (net/core/dev.c, dev_valid_name).
func checkInterfaceName(key, name string) error {
	if netif.IsNetwork(name) {
		return nil
	}
	if len(name) >= unix.IFNAMSIZ || strings.ContainsAny(name, "/: \t\r\n\x00") {
		return config.Invalidf("%s = %q: not an interface name; use one that 'ip link' lists, such as \"eth0\", or its network", key, name)
	}
	return nil
}

// The bounds of sync.max_delay. Even a quiet director takes some milliseconds. The audit and
// the digests expect an update to arrive within two seconds.
const (
	shortestMaxDelay = 5 * time.Millisecond
	longestMaxDelay  = time.Second
)

func (f *File) checkMaxDelay(s *Settings) error {
	s.MaxDelay = f.Sync.MaxDelay.Std()
	if s.MaxDelay != 0 && (s.MaxDelay < shortestMaxDelay || s.MaxDelay > longestMaxDelay) {
		return config.Invalidf("sync.max_delay = %q: must be %v to %v, or \"0s\" to send at once under any load", s.MaxDelay, shortestMaxDelay, longestMaxDelay)
	}
	return nil
}

func (f *File) checkKernel(s *Settings) error {
	switch f.Kernel.Source {
	case source.NameAuto, source.NameBPF, source.NameModule, source.NameSyncThreads:
		s.KernelSource = f.Kernel.Source
	default:
		return config.Invalidf("kernel.source = %q: must be \"auto\", \"bpf\", \"module\" or \"daemon\"", f.Kernel.Source)
	}
	if d := f.Kernel.Defer.Std(); d != 0 && (d < time.Millisecond || d > maxFirstPacketDelay || f.Kernel.Source == source.NameSyncThreads) {
		return config.Invalidf("kernel.defer = %q: must be 1ms to %v, or \"0s\" for off, and needs kernel.source \"auto\", \"bpf\" or \"module\"", d, maxFirstPacketDelay)
	}
	s.MaxFirstPacketDelay = f.Kernel.Defer.Std()
	if f.Kernel.Limit < 0 || f.Kernel.Limit > maxMirrorLimit {
		return config.Invalidf("kernel.limit = %d: must be 1 to %d connections, or 0 to follow the memory", f.Kernel.Limit, maxMirrorLimit)
	}
	return nil
}

// minLegacyResendInterval keeps the network of legacy directors from being flooded.
const minLegacyResendInterval = 10 * time.Second

func (f *File) checkLegacy(s *Settings) error {
	l := &f.Legacy
	group, err := netip.ParseAddrPort(l.Group)
	switch {
	case err != nil || !isMulticastGroup(group):
		return config.Invalidf("legacy.group = %q: must be a multicast address with a port, as the other directors' sync daemons have it: %q by default, or an IPv6 group such as %q", l.Group, legacy.DefaultGroup, legacy.ExampleGroup6)
	case l.Ports < 1 || l.Ports > legacy.MaxPorts || int(group.Port())+l.Ports > 1<<16:
		return config.Invalidf("legacy.ports = %d: must be 1 to %d, net.ipv4.vs.sync_ports of the other directors", l.Ports, legacy.MaxPorts)
	case l.SyncID < 0 || l.SyncID > 255:
		return config.Invalidf("legacy.syncid = %d: must be 0 to 255, that of the other directors' sync daemons", l.SyncID)
	case l.Version != 0 && l.Version != 1:
		return config.Invalidf("legacy.version = %d: must be 1, or 0 for directors with net.ipv4.vs.sync_version=0 or a kernel before 2.6.39", l.Version)
	case l.Resend.Std() < minLegacyResendInterval:
		return config.Invalidf("legacy.resend = %q: must be at least %q", l.Resend.Std(), minLegacyResendInterval)
	case l.Interface == "":
		return nil
	case group.Addr() == s.UDP.Group.Addr() && uint(s.UDP.Group.Port()-group.Port()) < uint(l.Ports):
		return config.Invalidf("legacy.group = %q: is sync.group too; use another group or port for one of them", l.Group)
	}
	s.Legacy = &Legacy{l.Interface, group, l.Ports, uint8(l.SyncID), l.Version, l.Resend.Std()}
	return checkInterfaceName("legacy.interface", l.Interface)
}

func (f *File) checkFilter(s *Settings) (err error) {
	s.Filter, err = ParseFilter(f.Filter.Services, f.Filter.Except)
	return err
}

func (f *File) checkControl(s *Settings) error {
	if f.Control.Debug {
		s.LogLevel = slog.LevelDebug
	}
	if err := config.CheckSocketPath("control.socket", f.Control.Socket); err != nil {
		return err
	}
	if f.Control.Saru != "" {
		if err := config.CheckSocketPath("control.saru", f.Control.Saru); err != nil {
			return err
		}
	}
	return metrics.CheckAddress(f.Control.Metrics, DefaultFile().Control.Metrics)
}
