package peer

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/conntable"
	"saru/internal/seal"
	"saru/internal/task"
)

// Times of the protocol.
const (
	heartbeatEvery = 250 * time.Millisecond
	heartbeatSoon  = 20 * time.Millisecond // after records, and between answers
	missingWait    = 3 * time.Millisecond  // datagrams may overtake each other
	missingAgain   = 40 * time.Millisecond
	missingMax     = time.Second
	silentAfter    = 1500 * time.Millisecond
	forgetAfter    = 10 * time.Minute
	awaitFor       = 30 * time.Second // a joiner waits for a silent peer that holds the cluster's state
	awaitMost      = 5 * time.Minute  // total wait for such a peer that has restarted
	believeFor     = 30 * time.Second // after its start, a joiner trusts unproven peers
	oldBootFor     = 3 * time.Second  // an older run is ignored for this long after a newer one was heard
	pullAgain      = 200 * time.Millisecond
	pullAgainMax   = 5 * time.Second
	pullRest       = time.Second // pause between repeated pulls; it doubles
	pullRestMax    = 30 * time.Second
	pullRestFor    = 2 * time.Minute // this long without a pull resets the pause
	frameTimeout   = 10 * time.Second
)

// Limits of the implementation.
const (
	maxPeers       = 64
	maxPulls       = 4    // at once, as puller and as source each
	pullPatience   = 5    // failures after which a joiner goes on without a peer
	resendsPerTick = 1024 // datagrams sent again in resendTick
	resendTick     = 50 * time.Millisecond
	resendTogether = missingAgain / 2 // NACKs this close together are taken for the same loss
	sendBatch      = 32
	bulkChunk      = 2048 // records between two marks of a stream

	// usualMTU is the assumed MTU until all peers confirm larger datagrams.
	usualMTU = 1500
	// DefaultDatagram is the UDP payload that fits an MTU of 1,500 over IPv4, in
	// bytes. Over IPv6 it is 20 less.
	DefaultDatagram = usualMTU - ipUDPHeaders

	// foundWithin is how long after its start a node may keep peers waiting for its
	// found entries.
	foundWithin = time.Minute

	purposeDatagram = "syncd datagram"
	purposeBulk     = "syncd bulk"
)

// DefaultStartPeriod is how long a node listens for peers before it assumes that it
// is alone.
const DefaultStartPeriod = 2 * time.Second

// A Transport carries datagrams between nodes and connects their streams. Its
// methods are safe for concurrent use and keep no slice they are given.
type Transport interface {
	// Broadcast sends to the group, or to each peer that is known.
	Broadcast(datagrams [][]byte) error
	// Group reports whether Broadcast uses multicast, which may miss peers that
	// unicast reaches.
	Group() bool
	SendTo(datagrams [][]byte, to netip.AddrPort) error
	// Receive calls deliver with each datagram until ctx ends, then returns
	// nil. group says that it was sent to the group.
	Receive(ctx context.Context, deliver func(datagram []byte, from netip.AddrPort, group bool)) error
	Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error)
	// Listener accepts peers' streams on Port.
	Listener() net.Listener
	Port() uint16
	// Headers returns the size of the IP and UDP headers, in bytes.
	Headers() int
}

// Config configures a Session. StartPeriod, Datagram, TellsFound and Received are
// optional.
type Config struct {
	Node      string // 1 to MaxName printable ASCII bytes
	Keys      *seal.Keyring
	Clock     *conntable.Clock
	Transport Transport
	Log       *slog.Logger

	StartPeriod time.Duration // 0: DefaultStartPeriod
	Datagram    int           // largest UDP payload of the local link, in bytes; 0: assume an MTU of 1,500

	// TellsFound promises that, after joining, this node announces the entries that
	// it found at start and no peer has, and then calls NoteFoundAnnounced. Synced peers then
	// do not pull its table when it restarts.
	TellsFound bool

	// Deliver receives a peer's records in order of arrival. Several goroutines call
	// it. It may modify recs, but may retain only their Seq and PEData.
	Deliver func(recs []conntable.Record)
	// Received, unless nil, is called for each receipt: a peer has processed all
	// datagrams up to sequence (see Ask).
	Received func(sequence uint64)
	// Ranked and Walk iterate over this node's table (conntable.Table).
	Ranked func() conntable.Cursor
	Walk   func(c *conntable.Cursor, in *conntable.Slices, recs []conntable.Record) int
	// Len returns the number of connections in the table.
	Len func() int
}

// A Session is one node's part in the protocol. It is a task.
type Session struct {
	cfg         Config
	log         *slog.Logger
	self        conntable.NodeID
	incarnation uint64
	sealer      *seal.Sealer
	opener      *seal.Opener
	keys        atomic.Pointer[seal.Keyring] // for streams
	drops       drops
	synced      atomic.Bool
	foundSent   atomic.Bool
	doubted     atomic.Uint64 // peers that this node joined without
	connections atomic.Uint32 // as in our last heartbeat
	streams     atomic.Int32  // streams being served
	size        atomic.Int64  // largest size of a datagram of records
	usual       int           // that size until the peers report theirs

	kick   chan struct{} // wakes pace
	asks   chan ReceiptRequest
	joined chan struct{}
	up     chan struct{}
	group  *errgroup.Group

	sendMu sync.Mutex // serialises Send; guards the next three
	batch  batch
	out    [][]byte
	outN   int

	ringMu    sync.Mutex // after mu, where both are held
	ring      ring
	recordsAt time.Time // when records were last sent
	room      int       // size limit after the system refused a datagram
	roomAt    time.Time
	sent      uint64 // records

	mu        sync.Mutex
	peers     map[conntable.NodeID]*peerState
	answer    bool // a peer asked for a heartbeat
	ask       bool // we want the peers' heartbeats now
	catchUps  map[*catchUp]struct{}
	asked     uint64 // the newest question
	askedOf   uint64 // questions of this run are above it
	beatAt    time.Time
	started   time.Time
	pulls     int
	source    *peerState    // the peer that a joiner pulls from
	compared  chan struct{} // closed and replaced when digests are compared
	changed   chan struct{} // closed and replaced when a pull ends
	resent    int
	resentAt  time.Time
	digests   digests      // this node's own
	ownSlices sliceHistory // per-slice digests behind the newest sums

	clashAt    time.Time      // of the last message with our name from another sender
	clashAddr  netip.AddrPort // of that sender
	namesakeAt time.Time      // of the last such message that was no replay

	services      serviceList // this node's own
	servicesAt    time.Time   // when its digest was last sent
	servicesGiven uint64      // hashItems of the last SetServices

	rateAt   time.Time // this group is used only by beat
	rateSent uint64
	lastRate uint32
	probeAt  time.Time
	probes   int

	plain       []byte // this group is used only by receive
	decoder     decoder
	deliverLive func(*conntable.Record)
	live        deliveries // filled by deliverLive
	now, came   uint64
	missing     missing
	heartbeat   heartbeat
}

// NewSession returns a Session for cfg.
func NewSession(cfg Config) *Session {
	if cfg.StartPeriod == 0 {
		cfg.StartPeriod = DefaultStartPeriod
	}
	usual := usualMTU - cfg.Transport.Headers()
	if cfg.Datagram == 0 {
		cfg.Datagram = usual
	}
	s := &Session{
		cfg: cfg, log: cfg.Log, self: cfg.Clock.Node(), incarnation: cfg.Clock.Now(),
		sealer: seal.NewSealer(cfg.Keys, purposeDatagram), opener: seal.NewOpener(cfg.Keys, purposeDatagram),
		kick: make(chan struct{}, 1), asks: make(chan ReceiptRequest, maxPeers), joined: make(chan struct{}), up: make(chan struct{}), changed: make(chan struct{}), compared: make(chan struct{}),
		peers: map[conntable.NodeID]*peerState{}, catchUps: map[*catchUp]struct{}{}, plain: make([]byte, 0, 64<<10),
		out: make([][]byte, sendBatch),
	}
	s.askedOf = rand.Uint64() >> 1 // random, so that a replay cannot answer our questions
	s.asked = s.askedOf + 1
	s.deliverLive = s.deliverOne
	s.live.deliver = cfg.Deliver
	s.keys.Store(cfg.Keys)
	s.usual = min(cfg.Datagram, usual)
	s.size.Store(int64(s.usual))
	for i := range s.out {
		s.out[i] = make([]byte, 0, cfg.Datagram)
	}
	return s
}

// Run runs the protocol until ctx ends.
func (s *Session) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	s.group = g
	s.started = time.Now()
	g.Go(func() error { return s.cfg.Transport.Receive(ctx, s.receive) })
	g.Go(func() error { return s.pace(ctx) })
	g.Go(func() error { return s.serve(ctx) })
	close(s.up)
	return g.Wait()
}

// Ready is closed when the session receives and answers.
func (s *Session) Ready() <-chan struct{} { return s.up }

func (s *Session) String() string { return "peer session" }

// Joined is closed when the reachable peers' tables, as of joining, have been
// delivered, or when the start period has passed without a peer.
func (s *Session) Joined() <-chan struct{} { return s.joined }

// SetSynced sets whether heartbeats announce this node as synced.
func (s *Session) SetSynced(v bool) { s.synced.Store(v); s.wake() }

// NoteFoundAnnounced records that the found entries are announced or queued
// (Config.TellsFound).
func (s *Session) NoteFoundAnnounced() { s.foundSent.Store(true) }

// announcesFound reports whether peers may rely on Config.TellsFound. If NoteFoundAnnounced is
// not called in time, they pull instead.
func (s *Session) announcesFound(now time.Time) bool {
	return s.cfg.TellsFound && (s.foundSent.Load() || now.Sub(s.started) < foundWithin)
}

// SetKeys replaces the keys for sealing and opening. Peers that have the first of
// the new keys are not disturbed.
func (s *Session) SetKeys(kr *seal.Keyring) {
	s.keys.Store(kr)
	s.opener.SetKeys(kr)
	s.sealer.SetKeys(kr)
}

// Drops calls yield with each reason and how often it dropped something.
func (s *Session) Drops(yield func(why string, n uint64)) {
	for i := range s.drops {
		yield(Drop(i).String(), s.drops[i].Load())
	}
}

// Sent returns how many datagrams of records were sent, and how many records
// were in them.
func (s *Session) Sent() (datagrams, records uint64) {
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	return s.ring.highest, s.sent
}

func (s *Session) wake() {
	task.Wake(s.kick)
}

// Send announces recs to all peers. It does not fail: a datagram that the system
// refuses is repaired like any other loss.
func (s *Session) Send(recs []conntable.Record) {
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	clock := s.batch.load(recs, s.self, &s.drops)
	for s.sendOne(clock) {
	}
	s.flushOut()
	s.wake()
}

// sendOne encodes and seals the batch's next datagram. It reports false if no
// records were left.
func (s *Session) sendOne(clock uint64) bool {
	if s.outN == len(s.out) {
		s.flushOut() // takes mu, which must be locked before ringMu
	}
	now := time.Now()
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	head := recordsHead{sequence: s.ring.highest + 1, clock: clock}
	message, n := s.batch.next(head.append(s.ring.slot(), s.self), int(s.size.Load())-seal.Overhead)
	if n == 0 {
		return false
	}
	s.ring.store(message, now)
	s.recordsAt = now
	s.sent += uint64(n)
	s.out[s.outN], _ = s.sealer.Seal(s.out[s.outN][:0], message)
	s.outN++
	return true
}

func (s *Session) flushOut() {
	if s.outN == 0 {
		return
	}
	s.broadcast(s.out[:s.outN], false)
	s.outN = 0
}
