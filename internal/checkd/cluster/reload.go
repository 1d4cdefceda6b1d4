package cluster

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
	"saru/internal/config"
)

// Configure switches to a configuration. adopted is health.State.Adopted. The Node keeps both.
func (n *Node) Configure(c *health.Config, adopted map[health.Member]uint32) {
	id := core.Identify(c)
	now := n.lock()
	defer n.unlock()
	n.core.Configure(c, id, adopted, now)
}

// Agree asks the peers to read their files. It returns when all of them are ready for
// next, after 5 s, or when ctx ends. Configure must follow. Calls must not overlap.
func (n *Node) Agree(ctx context.Context, next *health.Config) {
	id := core.Identify(next)
	now := n.lock()
	n.core.Prepare(id, now)
	n.unlock()
	for !get(n, func(c *core.Core) bool { return c.Agreed(time.Now()) }) {
		select {
		case <-ctx.Done():
			return
		case <-n.ticked:
		}
	}
}

// Reread signals that a peer reloads, and each 10 s that one has another configuration.
// The daemon then reads its own file, and reloads too if Proposed accepts it.
func (n *Node) Reread() <-chan struct{} { return n.reread }

// Proposed reports whether next is new to this director, and a peer uses or prepares it.
func (n *Node) Proposed(next *health.Config) bool {
	id := core.Identify(next)
	return get(n, func(c *core.Core) bool { return c.Proposed(id) })
}

// Reload reads the key file again, and switches to the peers and the gateway of s.
func (n *Node) Reload(ctx context.Context, s settings.Cluster) error {
	at, err := locate(ctx, s)
	if err != nil {
		return err
	}
	var bind netip.AddrPort
	if n.link != nil {
		bind = n.link.bind
	}
	if at.bind != bind || s.Node != n.options.Settings.Node {
		return config.Invalidf("this director's name or address in [cluster] has changed; restart checkd, which leaves IPVS as it is")
	}
	if n.link != nil {
		if err := n.link.reload(at); err != nil {
			return err
		}
	}
	n.move(at)
	return nil
}

// move passes a place to the core. It forgets the directors that gossip has lost.
func (n *Node) move(at *place) {
	n.lock()
	defer n.unlock()
	n.contacts = nil
	for _, seed := range at.seeds {
		n.contacts = append(n.contacts, datagramPort(seed))
	}
	if n.link != nil {
		for _, member := range n.link.gossip.Members() {
			n.contacts = append(n.contacts, member.Addr)
		}
	}
	n.core.SetContacts(n.contacts)
	n.core.SetGateway(at.gateway)
}

func (n *Node) addContact(addr netip.AddrPort) {
	n.lock()
	defer n.unlock()
	switch {
	case slices.Contains(n.contacts, addr):
	case len(n.contacts) >= core.MaxContacts:
		n.core.Drop("peers_full")
	default:
		n.contacts = append(n.contacts, addr)
		n.core.SetContacts(n.contacts)
	}
}
