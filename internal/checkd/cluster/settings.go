package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/checkd/settings"
	"saru/internal/config"
	"saru/internal/inherit"
	"saru/internal/netif"
	"saru/internal/seal"
)

// A resolvedSettings is the section [cluster] with its names resolved and its key file read.
type resolvedSettings struct {
	// gossipAddr is the gossip address. It is invalid without a cluster.
	gossipAddr netip.AddrPort
	seeds      []netip.AddrPort
	keys       *seal.Keyring
	// gatewayCheck is the ping of cluster.gateway, or nil.
	gatewayCheck *health.TargetCheck
}

func datagramAddress(gossip netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(gossip.Addr(), gossip.Port()+1)
}

func resolveSettings(ctx context.Context, s settings.Cluster) (at *resolvedSettings, err error) {
	at = new(resolvedSettings)
	if gateway, _ := netip.ParseAddr(s.Gateway); gateway.IsValid() {
		ping := health.Check{Name: "gateway", Kind: "ping", Protocol: &health.Ping{}, Interval: time.Second, Timeout: time.Second}
		if at.gatewayCheck, err = ping.ForTarget(netip.AddrPortFrom(gateway, 0), health.ServiceID{}); err != nil {
			return nil, err
		}
	}
	if s.Listen == "" && len(s.Peers) == 0 && s.InheritedDirectors == nil {
		return at, nil
	}
	if at.keys, err = seal.LoadKeyring(s.KeyFile); err != nil {
		return nil, err
	}
	if s.Listen != "" {
		if at.gossipAddr, err = resolveAddress(ctx, "cluster.listen", s.Listen, settings.ClusterPort); err != nil {
			return nil, err
		}
	}
	if v := s.InheritedDirectors; v != nil {
		return at, at.inheritDirectors(v)
	}
	for _, peer := range s.Peers {
		seed, err := resolveAddress(ctx, "cluster.peers", peer, cmp.Or(at.gossipAddr.Port(), settings.ClusterPort))
		if err != nil {
			return nil, err
		}
		at.seeds = append(at.seeds, seed)
	}
	if !at.gossipAddr.IsValid() {
		at.gossipAddr, err = findOwnAddress(at.seeds)
	}
	return at, err
}

// inheritDirectors takes the seeds from saru.toml, and saru's own address unless cluster.listen
// has given one.
func (at *resolvedSettings) inheritDirectors(v *inherit.Values) error {
	if !at.gossipAddr.IsValid() {
		own, err := netif.FirstOwnAddr(v.Path, v.OwnAddrs)
		if err != nil {
			return err
		}
		at.gossipAddr = netip.AddrPortFrom(own, settings.ClusterPort)
	}
	for _, host := range v.Nodes {
		at.seeds = append(at.seeds, netip.AddrPortFrom(host, at.gossipAddr.Port()))
	}
	return nil
}

func resolveAddress(ctx context.Context, key, text string, defaultPort uint16) (netip.AddrPort, error) {
	host, port, err := settings.SplitPort(text)
	if err != nil {
		return netip.AddrPort{}, config.Invalidf("%s = %q: %v", key, text, err)
	}
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip4", host)
	if err != nil {
		return netip.AddrPort{}, config.NotReadyf("%s = %q: %v; correct the name or use an IPv4 address", key, text, err)
	}
	return netip.AddrPortFrom(slices.MinFunc(addrs, netip.Addr.Compare).Unmap(), cmp.Or(port, defaultPort)), nil
}

// findOwnAddress returns the peer that is this machine, so that all directors can use one
// file.
func findOwnAddress(peers []netip.AddrPort) (netip.AddrPort, error) {
	local, err := net.InterfaceAddrs()
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("list this machine's addresses: %w", err)
	}
	for _, peer := range peers {
		for _, a := range local {
			if prefix, _ := netip.ParsePrefix(a.String()); prefix.Addr() == peer.Addr() {
				return peer, nil
			}
		}
	}
	return netip.AddrPort{}, config.NotReadyf("cluster.peers has no address of this machine; add it, or set cluster.listen")
}
