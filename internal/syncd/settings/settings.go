package settings

import (
	"errors"
	"log/slog"
	"net/netip"
	"reflect"
	"time"

	"saru/internal/config"
	"saru/internal/netif"
	"saru/internal/seal"
	"saru/internal/syncd/source"
	"saru/syncproto/peer"
)

// Settings are a validated File.
type Settings struct {
	Node    string
	unnamed bool // Node is only the host name; see name
	UDP     peer.UDPConfig
	Keys    *seal.Keyring
	Source  string        // SourceAuto and so on
	Defer   time.Duration // 0: first packets are not held back
	Limit   int
	Filter  *Filter // nil: all
	Legacy  *Legacy // nil: off
	Socket  string
	Saru    string     // saru's control socket; empty: it is not asked
	Metrics string     // empty: none
	Level   slog.Level // info or debug
}

// Legacy say where legacy directors are.
type Legacy struct {
	Interface string
	Group     netip.AddrPort
	Ports     int
	SyncID    uint8
	Version   int
	Resend    time.Duration
}

// Name returns the name of a node that peers reach at addr.
func (s *Settings) Name(addr netip.Addr) string {
	if s.unnamed {
		return config.DefaultNodeName(s.Node, addr)
	}
	return s.Node
}

// Locate returns where the peers are reached, or says what the network still lacks.
func (s *Settings) Locate() (netif.Location, error) {
	place, err := s.UDP.Locate()
	if err == nil && s.Legacy != nil {
		// It only has to exist: the legacy director at the other end may be off for good.
		if _, err := netif.Locate(netif.Spec{Key: "legacy.interface", Name: s.Legacy.Interface}); errors.Is(err, netif.ErrNoInterface) {
			return place, err
		}
	}
	if err == nil && s.Source != source.SourceModule {
		_, err = netif.Locate(netif.Spec{Key: "interface", Name: "lo"}) // the tap injects there
	}
	return place, err
}

// NeedRestart returns the changed keys that a running daemon cannot apply.
func NeedRestart(a, b *Settings) (keys []string) {
	for _, x := range []struct {
		key string
		of  func(*Settings) any
	}{
		{"sync.node", func(s *Settings) any { return [...]any{s.Node, s.unnamed} }},
		{"sync.interface", func(s *Settings) any { return interfaceOf(s) }},
		{"sync.group", func(s *Settings) any { return s.UDP.Group }},
		{"sync.peers", func(s *Settings) any { return s.UDP.Peers }},
		{"kernel.source", func(s *Settings) any { return s.Source }},
		{"kernel.defer", func(s *Settings) any { return s.Defer }},
		{"kernel.limit", func(s *Settings) any { return s.Limit }},
		{"legacy", func(s *Settings) any { return s.Legacy }},
		{"control.socket", func(s *Settings) any { return s.Socket }},
		{"control.saru", func(s *Settings) any { return s.Saru }},
		{"control.metrics", func(s *Settings) any { return s.Metrics }},
	} {
		if !reflect.DeepEqual(x.of(a), x.of(b)) {
			keys = append(keys, x.key)
		}
	}
	return keys
}

// interfaceOf returns the sync interface's name. Its other attributes are not
// configuration.
func interfaceOf(s *Settings) string {
	if s.UDP.Interface == nil {
		return ""
	}
	return s.UDP.Interface.Name
}
