package core

import (
	"maps"
	"slices"
	"time"

	"saru/health"
)

// A server that is leaving is in no configuration, so a director with an empty table can learn of
// it only from the peers that still have its connections. They repeat it for as long as they do.
// A record would not serve, because released versions refuse records of a new kind, and would then
// never have the same checksums.

const (
	leavingAnnouncementInterval = time.Second
	// leavingServerTimeout lets two announcements in a row get lost.
	leavingServerTimeout = 3*leavingAnnouncementInterval + heartbeatInterval

	// maxLeavingServers bounds both the servers that a director announces, and those that it
	// remembers.
	maxLeavingServers = 4096
)

// A LeavingServer is a real server that must go, and first finishes its connections with weight 0.
type LeavingServer struct {
	Service health.ServiceID
	health.Real
	// Since is when the server began to leave.
	Since time.Time
}

// leavingServers has the leaving servers of this director and of its peers.
type leavingServers struct {
	own         []LeavingServer
	announcedAt time.Time
	onPeers     map[health.Member]peerLeavingServer
}

type peerLeavingServer struct {
	LeavingServer
	heardAt time.Time
}

// SetLeavingServers sets the leaving servers that have connections on this director.
func (c *Core) SetLeavingServers(servers []LeavingServer) {
	c.leaving.own = servers[:min(len(servers), maxLeavingServers)]
}

// ServersLeavingOnPeers returns the leaving servers that have connections on another director.
func (c *Core) ServersLeavingOnPeers() (servers []LeavingServer) {
	for _, s := range c.leaving.onPeers {
		servers = append(servers, s.LeavingServer)
	}
	slices.SortFunc(servers, func(a, b LeavingServer) int { return a.Addr.Compare(b.Addr) })
	return servers
}

// refreshLeavingServers forgets the servers that no peer announces any more, and announces this
// director's. A starting peer gets them with each heartbeat, since it needs them for its first table.
func (c *Core) refreshLeavingServers(now time.Time) {
	maps.DeleteFunc(c.leaving.onPeers, func(_ health.Member, s peerLeavingServer) bool {
		return now.Sub(s.heardAt) > leavingServerTimeout
	})
	isDue := now.Sub(c.leaving.announcedAt) >= leavingAnnouncementInterval
	if isDue {
		c.leaving.announcedAt = now
	}
	for _, p := range c.peers {
		if isDue || !p.Settled {
			c.announceLeavingServers(p, now)
		}
	}
}

func (c *Core) announceLeavingServers(to *peer, now time.Time) {
	for _, s := range c.leaving.own {
		item := LeavingServerItem{
			Selector: formatSelector(health.Selector{Service: s.Service, Server: s.Addr}),
			Age:      now.Sub(s.Since), Forward: s.Forward, Tunnel: s.Tunnel,
		}
		c.queueItem(to, item.Append(c.itemBuffer[:0]), now)
	}
}

func (c *Core) handleLeavingServer(item LeavingServerItem, now time.Time) {
	selector, valid := parseSelector(item.Selector)
	if !valid || !selector.Server.IsValid() || item.Forward > health.Tunneling {
		c.CountDrop("malformed")
		return
	}
	m := health.Member(selector)
	if _, isKnown := c.leaving.onPeers[m]; !isKnown && len(c.leaving.onPeers) >= maxLeavingServers {
		c.CountDrop("store_full")
		return
	}
	real := health.Real{Addr: m.Server, Forward: item.Forward, Tunnel: item.Tunnel}
	c.leaving.onPeers[m] = peerLeavingServer{LeavingServer{m.Service, real, now.Add(-item.Age)}, now}
}
