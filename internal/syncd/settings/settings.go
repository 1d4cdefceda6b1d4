package settings

import (
	"errors"
	"log/slog"
	"net/netip"
	"reflect"
	"time"

	"saru/internal/config"
	"saru/internal/daemon/metrics"
	"saru/internal/interdaemon/inherit"
	"saru/internal/netif"
	"saru/internal/seal"
	"saru/internal/syncd/source"
	"saru/syncproto/peer"
)

// Settings are a validated File.
type Settings struct {
	// Text is the content of the file, if the settings were read from one.
	Text []byte
	Node string
	// nodeIsDefault is true if sync.node is not set, so that Node is only the host name. See
	// NodeName.
	nodeIsDefault bool
	UDP           peer.UDPConfig
	// InheritedDirectors is nil unless the peers come from saru.toml.
	InheritedDirectors *inherit.Values
	// Origins says where the directors, the key and the node's name come from.
	Origins []inherit.Origin
	KeyFile string
	Keys    *seal.Keyring
	// GuardsKeys makes every reload refuse keys that would cut syncd off from a peer. It is true if
	// syncd inherits from saru.toml, which no syncd of 0.2.0 did.
	GuardsKeys bool
	// MaxDelay is how long a busy director may take from a packet to its record's datagram.
	MaxDelay time.Duration
	// KernelSource is source.NameAuto or the name of one source.
	KernelSource string
	// MaxFirstPacketDelay is how long a first packet may be held back, or 0 if none is.
	MaxFirstPacketDelay time.Duration
	MirrorLimit         int
	// HasFullNAT is set if a share in saru.toml has full_nat. SysctlClaimsDir is then that of saru.
	HasFullNAT      bool
	SysctlClaimsDir string
	// Filter is nil if all services are mirrored.
	Filter *Filter
	// Legacy is nil without legacy directors.
	Legacy        *Legacy
	ControlSocket string
	// SaruSocket is the path of saru's control socket, or "" if syncd does not ask saru.
	SaruSocket string
	// MetricsAddr is the address of the metrics server, metrics.Auto, or "" for none.
	MetricsAddr string
	// LogLevel is slog.LevelInfo or slog.LevelDebug.
	LogLevel slog.Level
}

// Legacy holds the settings of the link to legacy directors.
type Legacy struct {
	Interface       string
	Group           netip.AddrPort
	PortCount       int
	SyncID          uint8
	ProtocolVersion int
	ResendInterval  time.Duration
}

// NodeName returns sync.node if it is set, and otherwise a name made of the host name and
// addr, the address at which peers reach this node.
func (s *Settings) NodeName(addr netip.Addr) string {
	if s.nodeIsDefault {
		return config.DefaultNodeName(s.Node, addr)
	}
	return s.Node
}

// ResolveMetricsAddr returns where the metrics are served, if peers reach this node at own.
func (s *Settings) ResolveMetricsAddr(own netip.Addr) string {
	return metrics.ResolveAuto(s.MetricsAddr, own, DefaultFile().Control.Metrics)
}

// LocateInterface returns the interface and address by which the peers are reached. Its error names
// what the network still lacks.
func (s *Settings) LocateInterface() (netif.Location, error) {
	place, err := s.UDP.Locate()
	if err == nil && s.Legacy != nil {
		// The interface only has to exist: the legacy director at the other end may be off for
		// good.
		if _, err := netif.Locate(netif.Spec{SettingName: "legacy.interface", InterfaceName: s.Legacy.Interface}); errors.Is(err, netif.ErrNoInterface) {
			return place, err
		}
	}
	if err == nil && s.KernelSource != source.NameModule {
		// The tap injects through the loopback interface.
		_, err = netif.Locate(netif.Spec{SettingName: "interface", InterfaceName: "lo"})
	}
	return place, err
}

// KeysNeedingRestart returns the changed keys that a running daemon cannot apply.
func KeysNeedingRestart(a, b *Settings) (keys []string) {
	peersKey := "sync.peers"
	if b.InheritedDirectors != nil {
		peersKey = "cluster.join or cluster.bind of saru.toml"
	}
	for _, x := range []struct {
		key string
		of  func(*Settings) any
	}{
		{"sync.node", func(s *Settings) any { return [...]any{s.Node, s.nodeIsDefault} }},
		{"sync.interface", func(s *Settings) any { return syncInterfaceName(s) }},
		{"sync.group", func(s *Settings) any { return s.UDP.Group }},
		{peersKey, func(s *Settings) any { return [...]any{s.UDP.Peers, s.UDP.OwnAddrs} }},
		{"kernel.source", func(s *Settings) any { return s.KernelSource }},
		{"kernel.defer", func(s *Settings) any { return s.MaxFirstPacketDelay }},
		{"kernel.limit", func(s *Settings) any { return s.MirrorLimit }},
		{"share.full_nat of saru.toml", func(s *Settings) any { return s.HasFullNAT }},
		{"legacy", func(s *Settings) any { return s.Legacy }},
		{"control.socket", func(s *Settings) any { return s.ControlSocket }},
		{"control.saru", func(s *Settings) any { return s.SaruSocket }},
	} {
		if !reflect.DeepEqual(x.of(a), x.of(b)) {
			keys = append(keys, x.key)
		}
	}
	return keys
}

// syncInterfaceName returns the sync interface's name. Its other attributes are not
// configuration.
func syncInterfaceName(s *Settings) string {
	if s.UDP.Interface == nil {
		return ""
	}
	return s.UDP.Interface.Name
}
