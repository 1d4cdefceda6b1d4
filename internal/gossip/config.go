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

// Config describes a member. saru and checkd each have a gossip of their own.
type Config struct {
	Name, Cluster, Role, Version string

	Bind     netip.AddrPort // the member's own protocol uses the next port
	BindKey  string         // names Bind in errors
	Join     []netip.AddrPort
	Keys     *seal.Keyring
	Purpose  string        // for the derived keys
	Interval time.Duration // between pings of members, but see SetPunctual

	// Only saru announces these: see Peer.
	Weight         int
	MAC, InsideMAC string
	Requests       bool
}

// Open binds the gossip port.
func Open(log *slog.Logger, s Config, l Listener) (*Node, error) {
	g := &Node{
		name: s.Name, log: log, bind: s.Bind, listener: l, up: make(chan struct{}), wake: make(chan struct{}, 1),
		own: meta{
			Role: s.Role, Port: s.Bind.Port() + 1, State: stateJoining, Version: s.Version,
			Weight: s.Weight, MAC: s.MAC, InsideMAC: s.InsideMAC, Requests: s.Requests,
		},
		peers: map[string]Peer{}, ever: map[string]netip.AddrPort{}, joining: map[string]bool{},
	}
	g.SetSeeds(s.Join)
	c := memberlist.DefaultLANConfig()
	c.Name, c.Label = s.Name, s.Cluster
	c.BindAddr, c.BindPort = s.Bind.Addr().String(), int(s.Bind.Port())
	c.AdvertiseAddr, c.AdvertisePort = c.BindAddr, c.BindPort
	// Measured with the default lease: a crash is declared in about half a
	// second. Where heartbeats are slower gossip may be, too.
	c.ProbeInterval, c.ProbeTimeout, c.SuspicionMult = s.Interval, s.Interval/2, 3
	c.EnableCompression = false // it allocates 64 kB for each ping; peers may still compress
	c.TCPTimeout = 2 * time.Second
	c.DeadNodeReclaimTime = time.Second
	c.LogOutput = logLines{log}
	c.Delegate, c.Events, c.Conflict = g, g, g
	keys := s.Keys.Derive(s.Purpose, 32)
	ring, err := memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return nil, fmt.Errorf("gossip keys: %w", err)
	}
	c.Keyring, g.ring, g.purpose = ring, ring, s.Purpose
	if g.net, err = openGossipNet(s.Bind, g.knows); err != nil {
		return nil, config.ListenErrorf(err, "%s = %q: %w; free the port or choose another", s.BindKey, s.Bind, err)
	}
	c.Transport = g.net
	g.pacer = newPacer(s.Interval, g.calm, g.net.ended.Done())
	g.pacer.attach(c)
	if g.list, err = memberlist.Create(c); err != nil {
		return nil, errors.Join(fmt.Errorf("gossip: %w", err), g.net.Shutdown())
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
	keys := kr.Derive(g.purpose, 32)
	for _, key := range keys {
		err = errors.Join(err, g.ring.AddKey(key))
	}
	err = errors.Join(err, g.ring.UseKey(keys[0]))
	for _, old := range slices.Clone(g.ring.GetKeys()) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			err = errors.Join(err, g.ring.RemoveKey(old))
		}
	}
	if err != nil {
		return fmt.Errorf("gossip keys: %w", err)
	}
	return nil
}
