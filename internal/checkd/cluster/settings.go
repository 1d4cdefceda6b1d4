package cluster

import (
	"context"
	"net/netip"
	"time"

	"saru/health"
	"saru/internal/checkd/settings"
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
	if s.IsAlone() {
		return at, nil
	}
	if at.keys, err = seal.LoadKeyring(s.KeyFile); err != nil {
		return nil, err
	}
	at.gossipAddr, at.seeds, err = s.ResolveAddrs(ctx)
	return at, err
}
