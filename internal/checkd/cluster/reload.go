package cluster

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/base/task"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
	"saru/internal/config"
	"saru/internal/interdaemon/inherit"
	"saru/internal/seal"
)

// Configure switches to a configuration. adopted has the weights that the servers have in the
// kernel now; see health.State.Adopted. The Node keeps both arguments.
func (n *Node) Configure(c *health.Config, adopted map[health.Member]uint32) {
	id := core.IdentifyConfig(c)
	now := n.lock()
	defer n.unlock()
	n.core.Configure(c, id, adopted, now)
}

// AgreeOnReload asks the peers to read their files. It returns when all of them are ready for
// next, after 5 s, or when ctx ends. Configure must follow. Calls must not overlap.
func (n *Node) AgreeOnReload(ctx context.Context, next *health.Config) {
	id := core.IdentifyConfig(next)
	now := n.lock()
	n.core.PrepareReload(id, now)
	n.unlock()
	for !withCore(n, func(c *core.Core) bool { return c.IsReloadAgreed(time.Now()) }) {
		select {
		case <-ctx.Done():
			return
		case <-n.tickFinished:
		}
	}
}

// ConfigRereadRequests signals that a peer reloads, and each 10 s that a peer has another
// configuration. The daemon then reads its own file, and reloads too if IsProposedByPeer
// accepts it.
func (n *Node) ConfigRereadRequests() <-chan struct{} { return n.configRereadRequested }

// IsProposedByPeer reports whether next is new to this director, and a peer uses or prepares it.
func (n *Node) IsProposedByPeer(next *health.Config) bool {
	id := core.IdentifyConfig(next)
	return withCore(n, func(c *core.Core) bool { return c.IsProposedByPeer(id) })
}

// ReloadClusterSettings reads the key file again, and switches to the peers and the gateway of s.
func (n *Node) ReloadClusterSettings(ctx context.Context, s settings.Cluster) error {
	at, err := resolveSettings(ctx, s)
	if err != nil {
		return err
	}
	var bind netip.AddrPort
	if n.transport != nil {
		bind = n.transport.gossipAddr
	}
	switch {
	case bind.IsValid() && s.IsAlone():
		return config.Invalidf("checkd would work alone; list the directors in cluster.peers, or name checkd in control.expect of saru.toml; if it shall work alone, restart checkd")
	case !bind.IsValid() && !s.IsAlone():
		return config.Invalidf("checkd has started alone, and cannot join other directors while it runs; restart checkd, which leaves IPVS as it is")
	case at.gossipAddr != bind || s.Node != n.options.Settings.Node:
		return config.Invalidf("this director's name or address in [cluster] has changed, or that which checkd takes from saru.toml; restart checkd, which leaves IPVS as it is")
	}
	n.settingsMu.Lock()
	defer n.settingsMu.Unlock()
	if n.transport != nil {
		if s.GuardsKeys {
			if err := n.transport.gossip.CheckNextKeys(ctx, at.keys); err != nil {
				return err
			}
		}
		n.transport.updateKeysAndSeeds(at)
	}
	n.applySettings(at)
	return nil
}

// KeyFingerprints describes the keys in force. It returns nil without a cluster.
func (n *Node) KeyFingerprints() *seal.Fingerprints {
	if n.transport == nil {
		return nil
	}
	return n.transport.keys.Fingerprints()
}

// applySettings passes the other directors' addresses and the gateway's ping to the core. It
// forgets the directors that are neither configured nor gossip members any more. The caller holds
// settingsMu, unless the Node does not run yet.
func (n *Node) applySettings(at *resolvedSettings) {
	n.lock()
	defer n.unlock()
	n.peerAddrs = nil
	for _, seed := range at.seeds {
		n.peerAddrs = append(n.peerAddrs, datagramAddress(seed))
	}
	if n.settings != nil {
		for _, seed := range n.settings.seeds {
			n.unlistedAddrs = append(n.unlistedAddrs, datagramAddress(seed))
		}
	}
	unlisted := slices.DeleteFunc(n.unlistedAddrs, func(a netip.AddrPort) bool { return slices.Contains(n.peerAddrs, a) })
	n.settings, n.unlistedAddrs = at, unlisted[max(0, len(unlisted)-core.MaxPeerAddrs):]
	if n.transport != nil {
		for _, member := range n.transport.gossip.Members() {
			n.peerAddrs = append(n.peerAddrs, member.Addr)
		}
	}
	n.core.SetPeerAddrs(n.peerAddrs)
	n.forgetUnlistedPeersLocked()
	n.core.SetGateway(at.gatewayCheck)
}

// forgetUnlistedPeersLocked stops missing the silent directors that have left the settings.
func (n *Node) forgetUnlistedPeersLocked() {
	if len(n.unlistedAddrs) == 0 {
		return
	}
	silent := n.core.SilentPeerAddrs()
	n.peerAddrs = slices.DeleteFunc(n.peerAddrs, func(a netip.AddrPort) bool {
		return slices.Contains(silent, a) && slices.Contains(n.unlistedAddrs, a)
	})
	n.core.SetPeerAddrs(n.peerAddrs)
}

// followWitnesses takes the nodes that saru knows as witnesses out of the inherited directors,
// until ctx ends.
func (n *Node) followWitnesses(ctx context.Context) error {
	return task.Every(ctx, inherit.WitnessPollInterval, func() {
		n.settingsMu.Lock()
		defer n.settingsMu.Unlock()
		next := *n.settings
		if !next.inherited.MayHaveWitnesses() {
			return
		}
		next.seeds = inheritedSeeds(next.inherited, next.gossipAddr.Port())
		if !slices.Equal(next.seeds, n.settings.seeds) {
			n.transport.gossip.SetSeeds(next.seeds)
			n.applySettings(&next)
		}
	})
}

func (n *Node) addPeerAddr(addr netip.AddrPort) {
	n.lock()
	defer n.unlock()
	switch {
	case slices.Contains(n.peerAddrs, addr):
	case len(n.peerAddrs) >= core.MaxPeerAddrs:
		n.core.CountDrop("peers_full")
	default:
		// A removed director that runs again counts again.
		n.unlistedAddrs = slices.DeleteFunc(n.unlistedAddrs, func(a netip.AddrPort) bool { return a == addr })
		n.peerAddrs = append(n.peerAddrs, addr)
		n.core.SetPeerAddrs(n.peerAddrs)
	}
}
