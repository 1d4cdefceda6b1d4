package gossip

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"saru/internal/config"
	"saru/internal/seal"
)

// Config describes a member. saru and checkd each form a gossip cluster of their own.
type Config struct {
	Name, Cluster, Role, Version string

	// Bind is the address on which gossip listens. The daemon's own protocol, such as saru's
	// heartbeats, uses the next higher port.
	Bind netip.AddrPort
	// BindSettingName is the name of the setting for Bind in the configuration file, for error
	// messages.
	BindSettingName string
	// Seeds lists the seeds: the gossip addresses at which other members are expected.
	Seeds []netip.AddrPort
	// Keys may be replaced while the member runs.
	Keys *seal.Keyring
	// KeyPurpose is the label with which gossip's encryption keys are derived from Keys.
	KeyPurpose string
	// PingInterval is the time between two pings of members. Pings are rarer while all
	// members' heartbeats arrive on time; see SetPunctualPeerCount.
	PingInterval time.Duration

	// Only saru sets the following fields. Peer explains them.
	Weight          int
	MAC, InsideMAC  string
	AcceptsRequests bool
	KeepsConns      bool
	// ShareID is the id of saru's share, or 0. Members of other shares are ignored.
	ShareID int
}

// Open binds the gossip port.
func Open(log *slog.Logger, s Config, l Listener) (*Node, error) {
	g := &Node{
		name: s.Name, log: log, bindAddr: s.Bind, listener: l, ready: make(chan struct{}), eventsQueued: make(chan struct{}, 1),
		ownMeta: metadata{
			Role: s.Role, HeartbeatPort: s.Bind.Port() + 1, State: stateJoining, Version: s.Version,
			Weight: s.Weight, MAC: s.MAC, InsideMAC: s.InsideMAC, AcceptsRequests: s.AcceptsRequests, ShareID: s.ShareID,
			KeepsConns: s.KeepsConns,
		},
		peersByName: map[string]Peer{}, knownAddrByName: map[string]netip.AddrPort{}, joinsInProgress: map[string]bool{},
	}
	g.SetSeeds(s.Seeds)
	c := memberlist.DefaultLANConfig()
	c.Name, c.Label = s.Name, s.Cluster
	c.BindAddr, c.BindPort = s.Bind.Addr().String(), int(s.Bind.Port())
	c.AdvertiseAddr, c.AdvertisePort = c.BindAddr, c.BindPort
	// With these values and saru's default lease, memberlist was measured to declare a crashed
	// member dead in about half a second. A cluster with slower heartbeats can afford slower
	// gossip too.
	c.ProbeInterval = s.PingInterval
	c.ProbeTimeout = s.PingInterval / 2
	c.SuspicionMult = 3
	// Compression allocates 64 kB for each ping. Peers may still compress.
	c.EnableCompression = false
	c.TCPTimeout = 2 * time.Second
	c.DeadNodeReclaimTime = time.Second
	c.LogOutput = debugLogWriter{log}
	g.setDelegates(c)
	keys := s.Keys.Derive(s.KeyPurpose, 32)
	ring, err := memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return nil, fmt.Errorf("gossip keys: %w", err)
	}
	c.Keyring = ring
	// The transport seals what is sent: see sealing.go.
	c.GossipVerifyOutgoing = false
	c.UDPBufferSize -= memberlistSealingOverhead
	g.keys = s.Keys
	g.keyPurpose = s.KeyPurpose
	g.clusterName = s.Cluster
	if g.transport, err = openTransport(s.Bind, messageSealer{s.Keys, s.KeyPurpose, s.Cluster}, g.isKnownAddr); err != nil {
		return nil, config.ListenErrorf(err, "%s = %q: %w; free the port or choose another", s.BindSettingName, s.Bind, err)
	}
	c.Transport = g.transport
	g.pacer = newPingPacer(s.PingInterval, g.mayPausePings, g.recordPing, g.transport.ctx.Done())
	g.pacer.installIn(c)
	if g.list, err = memberlist.Create(c); err != nil {
		return nil, errors.Join(fmt.Errorf("gossip: %w", err), g.transport.Shutdown())
	}
	g.stopFollowingKeys = s.Keys.Subscribe(func() {
		if err := installKeys(ring, s.Keys.Derive(s.KeyPurpose, 32)); err != nil {
			log.Error("gossip: cannot change the keys", "err", err)
		}
	})
	return g, nil
}

func (node *Node) setDelegates(c *memberlist.Config) {
	c.Delegate = node
	c.Events = node
	c.Conflict = node
	c.Alive = node
}

// SetSeeds replaces Config.Seeds.
func (node *Node) SetSeeds(join []netip.AddrPort) {
	node.mu.Lock()
	defer node.mu.Unlock()
	node.seeds = slices.DeleteFunc(slices.Clone(join), func(a netip.AddrPort) bool { return a == node.bindAddr })
}
