package gossip

import (
	"bytes"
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

	// Bind is the gossip's address. The member's own protocol uses the next port.
	Bind netip.AddrPort
	// BindKey is the key of Bind in the configuration file, for error messages.
	BindKey string
	// Join lists the seeds: the gossip addresses at which other members are expected.
	Join []netip.AddrPort
	Keys *seal.Keyring
	// Purpose selects the keys that are derived from Keys.
	Purpose string
	// Interval is the time between two pings of members. SetPunctual can lengthen it.
	Interval time.Duration

	// Only saru sets the following fields. Peer explains them.
	Weight         int
	MAC, InsideMAC string
	Requests       bool
}

// Open binds the gossip port.
func Open(log *slog.Logger, s Config, l Listener) (*Node, error) {
	g := &Node{
		name: s.Name, log: log, bind: s.Bind, listener: l, ready: make(chan struct{}), eventsQueued: make(chan struct{}, 1),
		ownMeta: metadata{
			Role: s.Role, Port: s.Bind.Port() + 1, State: stateJoining, Version: s.Version,
			Weight: s.Weight, MAC: s.MAC, InsideMAC: s.InsideMAC, Requests: s.Requests,
		},
		peers: map[string]Peer{}, knownAddrs: map[string]netip.AddrPort{}, joining: map[string]bool{},
	}
	g.SetSeeds(s.Join)
	c := memberlist.DefaultLANConfig()
	c.Name, c.Label = s.Name, s.Cluster
	c.BindAddr, c.BindPort = s.Bind.Addr().String(), int(s.Bind.Port())
	c.AdvertiseAddr, c.AdvertisePort = c.BindAddr, c.BindPort
	// With the default lease a crash was measured to be declared in about half a second. Where
	// heartbeats are slower, gossip may be slower too.
	c.ProbeInterval, c.ProbeTimeout, c.SuspicionMult = s.Interval, s.Interval/2, 3
	// Compression allocates 64 kB for each ping. Peers may still compress.
	c.EnableCompression = false
	c.TCPTimeout = 2 * time.Second
	c.DeadNodeReclaimTime = time.Second
	c.LogOutput = debugLogWriter{log}
	c.Delegate, c.Events, c.Conflict = g, g, g
	keys := s.Keys.Derive(s.Purpose, 32)
	ring, err := memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return nil, fmt.Errorf("gossip keys: %w", err)
	}
	c.Keyring, g.keyring, g.keyPurpose = ring, ring, s.Purpose
	if g.transport, err = openTransport(s.Bind, g.isKnownAddr); err != nil {
		return nil, config.ListenErrorf(err, "%s = %q: %w; free the port or choose another", s.BindKey, s.Bind, err)
	}
	c.Transport = g.transport
	g.pacer = newPingPacer(s.Interval, g.isIdle, g.transport.ctx.Done())
	g.pacer.attach(c)
	if g.list, err = memberlist.Create(c); err != nil {
		return nil, errors.Join(fmt.Errorf("gossip: %w", err), g.transport.Shutdown())
	}
	return g, nil
}

// SetSeeds replaces Config.Join.
func (g *Node) SetSeeds(join []netip.AddrPort) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.seeds = slices.DeleteFunc(slices.Clone(join), func(a netip.AddrPort) bool { return a == g.bind })
}

// SetKeys replaces Config.Keys. Calls must not overlap.
func (g *Node) SetKeys(kr *seal.Keyring) (err error) {
	keys := kr.Derive(g.keyPurpose, 32)
	for _, key := range keys {
		err = errors.Join(err, g.keyring.AddKey(key))
	}
	err = errors.Join(err, g.keyring.UseKey(keys[0]))
	for _, old := range slices.Clone(g.keyring.GetKeys()) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			err = errors.Join(err, g.keyring.RemoveKey(old))
		}
	}
	if err != nil {
		return fmt.Errorf("gossip keys: %w", err)
	}
	return nil
}
