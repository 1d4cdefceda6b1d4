package cluster

import (
	"context"
	"net/netip"
	"time"

	"saru/health"
	"saru/internal/checkd/settings"
	"saru/internal/interdaemon/inherit"
	"saru/internal/seal"
)

// A resolvedSettings is the section [cluster] with its names resolved and its key file read.
type resolvedSettings struct {
	// gossipAddr is the gossip address. It is invalid without a cluster.
	gossipAddr netip.AddrPort
	seeds      []netip.AddrPort
	keys       *seal.Keyring
	// inherited is nil unless the seeds come from saru.toml.
	inherited *inherit.Values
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
	if s.IsAlone() {
		return at, nil
	}
	if at.keys, err = seal.LoadKeyring(s.KeyFile); err != nil {
		return nil, err
	}
	at.gossipAddr, at.seeds, err = s.ResolveAddrs(ctx)
	at.inherited = s.InheritedDirectors
	if at.inherited != nil {
		at.seeds = inheritedSeeds(at.inherited, at.gossipAddr.Port())
	}
	return at, err
}

// inheritedSeeds returns the gossip addresses of saru.toml's nodes, without the witnesses.
func inheritedSeeds(v *inherit.Values, port uint16) (seeds []netip.AddrPort) {
	for _, host := range v.ListDirectors() {
		seeds = append(seeds, netip.AddrPortFrom(host, port))
	}
	return seeds
}
