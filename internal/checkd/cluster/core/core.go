package core

import (
	"math/rand/v2"
	"net/netip"
	"time"

	"saru/health"
)

const (
	beatEvery   = 200 * time.Millisecond
	peerTimeout = 6 * beatEvery

	// A starting director waits so long for a peer that has verdicts, and for all of them.
	searchTime = 1500 * time.Millisecond
	fetchTime  = 5 * time.Second
)

// Options describe this director.
type Options struct {
	Name string
	Addr netip.AddrPort // as the peers see it
	Run  uint64         // random, and not 0

	// Neither function may call the Core. Send must not keep the datagram.
	Send   func(to netip.AddrPort, datagram []byte)
	RunNow func(*health.TargetCheck)
}

// A Core is one director. Call Tick after any call that makes Urgent true, and when the
// last Tick asks for it. A Core is not safe for concurrent use.
type Core struct {
	Options
	random                    *rand.Rand
	started, lastBeat, expiry time.Time
	settled, urgent           bool

	contacts []netip.AddrPort
	peers    []*peer
	voters   []*peer // the group without its blind members
	self     *peer
	inbox    Message
	item     []byte // room to encode one item

	store  store
	pulled [pageCount]pulledPage
	serial uint64 // the highest so far

	endpoints endpointSets

	identity   Identity
	exactNames bool // A peer is of version 0.2.0; see Identity.
	reload     reload
	rereadAt   time.Time // This is the earliest time to follow a peer that has reloaded already.

	probes           []*probe
	byID, bySharedID map[health.TargetCheckID]*probe // bySharedID has only the probes with a source or an interface.
	gauges           map[Key]*gauge
	restoredWords    Words // They wait for the first configuration.
	rejudge          bool  // Blindness may have changed.

	surveys       []*Survey
	countRequests []CountRequest

	polls    []*poll
	round    uint32
	gateway  *health.TargetCheck
	answered time.Time // the start of the latest check that another machine answered
	warned   time.Time // of News.Trouble
	blind    string

	state        health.State
	lone         health.LoneVerdicts
	services     []*service
	quorums      map[Key]*service
	outdated     []*service
	slowServices map[string][]*service // They have a slow start; the key is releaseValue.
	table        health.Table

	news     News
	events   []Event
	counters Counters
}

// News says what has changed since the last Tick.
type News struct {
	Table   bool // or the orders
	Duties  bool
	Peers   bool // or Blind
	Trouble bool // see Core.Trouble; repeats each minute
	Reread  bool // a peer wants to reload, or has another configuration
	Counts  bool // see Core.CountRequests
}

// New returns a director without services and peers.
func New(o Options, now time.Time) *Core {
	c := &Core{
		Options: o, random: rand.New(rand.NewPCG(o.Run, 0)), started: now,
		self:     newPeer(o.Addr),
		store:    store{records: map[Key]*record{}},
		state:    health.State{Drains: map[health.Selector]bool{}, Forced: map[health.Selector]health.Status{}},
		counters: Counters{Dropped: map[string]uint64{}},
	}
	c.self.Name, c.self.ChecksAll = o.Name, true
	c.Configure(&health.Config{}, Identify(&health.Config{}), nil, now)
	return c
}

// Urgent reports whether work waits for Tick.
func (c *Core) Urgent() bool { return c.urgent }

// Tick does the work that is due, sends datagrams and updates the table. It returns the
// longest time until the next call.
func (c *Core) Tick(now time.Time) (news News, wait time.Duration) {
	if now.Sub(c.lastBeat) >= beatEvery {
		c.beat(now)
	}
	c.refresh(now)
	wait = c.lastBeat.Add(beatEvery).Sub(now)
	for _, p := range c.peers {
		if c.push(p, now); len(p.wanted) > 0 {
			wait = min(wait, pushEvery)
		}
		c.flush(p, now)
	}
	news, c.news, c.urgent = c.news, News{}, false
	return news, wait
}

func (c *Core) beat(now time.Time) {
	switch {
	case c.lastBeat.IsZero():
		c.started = now // reading the configuration may have taken long
	case now.Sub(c.lastBeat) > peerTimeout && len(c.peers) > 0:
		for _, p := range c.probes { // this process stalled, and the peers went on without it
			c.doubt(p)
		}
	}
	c.lastBeat = now
	c.expirePeers(now)
	c.expireRecords(now)
	c.expireReload(now)
	c.settle(now)
	c.catchUp(now)
	if c.rejudge {
		c.judgeBlindness()
	}
	c.greet(now)
	c.announce(now)
	c.pull(now)
	c.pursuePolls(now)
	for _, s := range c.surveys {
		c.requestCounts(s, now)
	}
	for _, s := range c.services {
		if s.timed {
			c.touch(s)
		}
	}
}

// Settled reports whether the start is over: this director has its peers' records, or has
// given up on them. Before that it decides nothing, and its table must not be used.
func (c *Core) Settled() bool { return c.settled }

func (c *Core) settle(now time.Time) {
	if c.settled {
		return
	}
	patience := searchTime
	for _, p := range c.peers {
		if p.Settled {
			patience = fetchTime
		}
	}
	fetched := len(c.peers) >= len(c.contacts) || patience == fetchTime && !c.isolated()
	for _, p := range c.peers {
		for page := range pageCount {
			fetched = fetched && (p.matched[page] || page < groupPages && !c.hasSameConfig(p))
		}
	}
	if c.settled = fetched || now.Sub(c.started) >= patience; c.settled {
		c.news.Table = true
		c.touchQuorums()
		for _, p := range c.probes {
			c.propose(p, now)
		}
	}
}
