package peer

import (
	"cmp"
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
	"saru/internal/base/task"
	"saru/internal/seal"
)

// Times of the protocol.
const (
	heartbeatInterval = 250 * time.Millisecond
	// earlyHeartbeatDelay is how soon a heartbeat follows the last datagram of records, so
	// that peers notice if that was lost. It is also the least time between heartbeats that
	// were requested.
	earlyHeartbeatDelay = 20 * time.Millisecond
	// maxSteadyPause is the longest pause between two batches of records after which a third is
	// expected as soon (see scheduleEarlyHeartbeat).
	maxSteadyPause = 100 * time.Millisecond

	// firstNACKDelay is how long a datagram must be missing before it is requested again. It
	// may only have been overtaken by a later one.
	firstNACKDelay  = 3 * time.Millisecond
	minNACKInterval = 40 * time.Millisecond
	maxNACKInterval = time.Second

	// peerTimeout is the time without a heartbeat after which a peer counts as silent.
	peerTimeout     = 1500 * time.Millisecond
	forgetPeerAfter = 10 * time.Minute
	// ignoreOldRunFor is how long a peer's older run is ignored after a newer one was heard.
	ignoreOldRunFor = 3 * time.Second

	// silentPeerWait is how long a joining node waits for a silent peer whose table it needs.
	silentPeerWait = 30 * time.Second
	// maxJoinWait is how long after its start a joining node may still wait for the table of a
	// peer that has restarted.
	maxJoinWait = 5 * time.Minute
	// trustUnverifiedFor is how long after its start a node trusts peers that have not yet
	// shown that their messages are no replay.
	trustUnverifiedFor = 30 * time.Second

	// The pause after a failed pull doubles from minPullRetryDelay to maxPullRetryDelay.
	minPullRetryDelay = 200 * time.Millisecond
	maxPullRetryDelay = 5 * time.Second
	// The pause between successful pulls doubles from minPauseBetweenPulls to
	// maxPauseBetweenPulls. It starts again after pullPauseResetAfter without a pull.
	minPauseBetweenPulls = time.Second
	maxPauseBetweenPulls = 30 * time.Second
	pullPauseResetAfter  = 2 * time.Minute

	frameTimeout = 10 * time.Second
)

// Limits of the implementation.
const (
	maxPeers = 64
	// maxConcurrentStreams limits the streams that a node reads at once, and also those that
	// it serves.
	maxConcurrentStreams = 4
	// maxPullFailures is the number of failed pulls after which a joining node goes on without
	// that peer's table.
	maxPullFailures = 5
	// At most maxResendsPerWindow datagrams are resent in each resendLimitWindow.
	maxResendsPerWindow = 1024
	resendLimitWindow   = 50 * time.Millisecond
	// sameLossWindow is the time within which NACKs for one datagram count as reports of the
	// same loss, which one multicast can answer.
	sameLossWindow = minNACKInterval / 2
	// sendBatchSize is the number of datagrams that are passed to the Transport at once.
	sendBatchSize = 32
	// recordsPerResumeCursor is how many records a pull sends between two cursors, from which
	// a broken pull can resume.
	recordsPerResumeCursor = 2048

	// defaultMTU is the assumed MTU until all peers confirm larger datagrams.
	defaultMTU = 1500
	// DefaultDatagram is the UDP payload that fits an MTU of 1,500 over IPv4, in
	// bytes. Over IPv6 it is 20 less.
	DefaultDatagram = defaultMTU - ipv4UDPHeaderSize

	// announceKernelEntriesTimeout is how long after its start a node may take to announce the
	// entries that it found in its kernel. After that its peers pull its table instead.
	announceKernelEntriesTimeout = time.Minute

	sealPurposeDatagram = "syncd datagram"
	sealPurposeStream   = "syncd bulk"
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
	// Receive calls deliver with each datagram until ctx ends, and then returns nil. The
	// argument group is true for a datagram that came by multicast.
	Receive(ctx context.Context, deliver func(datagram []byte, from netip.AddrPort, group bool)) error
	Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error)
	// Listener accepts peers' streams on Port.
	Listener() net.Listener
	Port() uint16
	// Headers returns the size of the IP and UDP headers, in bytes.
	Headers() int
}

// Config configures a Session. StartPeriod, Datagram, TellsFound and Received are optional.
type Config struct {
	// Node is this node's name: 1 to MaxName printable ASCII bytes.
	Node      string
	Keys      *seal.Keyring
	Clock     *conntable.Clock
	Transport Transport
	Log       *slog.Logger

	// StartPeriod is how long the node listens for peers before it assumes that it is alone. 0
	// selects DefaultStartPeriod.
	StartPeriod time.Duration
	// Datagram is the largest UDP payload of the local link, in bytes. With 0 an MTU of 1,500
	// is assumed.
	Datagram int

	// TellsFound declares that, after joining, this node announces the entries that it found
	// at start and that no peer has, and then calls NoteFoundAnnounced. Synced peers then do
	// not pull its table when it restarts.
	TellsFound bool

	// Deliver receives a peer's records in order of arrival. Several goroutines call
	// it. It may modify recs, but may retain only their Seq and PEData.
	Deliver func(recs []conntable.Record)
	// Received, unless nil, is called for each receipt: a peer has processed all datagrams up
	// to sequence (see RequestReceipts).
	Received func(sequence uint64)
	// Ranked and Walk iterate over this node's table. They are the methods RankedCursor and
	// Walk of a conntable.Table.
	Ranked func() conntable.Cursor
	Walk   func(c *conntable.Cursor, in *conntable.Slices, recs []conntable.Record) int
	// Len returns the number of connections in the table.
	Len func() int
}

// A Session is one node's part in the protocol: it sends this node's records, receives the
// peers', and recovers lost ones.
type Session struct {
	cfg         Config
	log         *slog.Logger
	ownID       conntable.NodeID
	incarnation uint64
	sealer      *seal.Sealer
	opener      *seal.Opener
	// keys is the session's own copy of Config.Keys, which SetKeys changes.
	keys                      *seal.Keyring
	drops                     dropCounters
	synced                    atomic.Bool
	isShedding                atomic.Bool
	hasAnnouncedKernelEntries atomic.Bool
	// unverifiedPeersAtJoin counts the peers that this node joined without.
	unverifiedPeersAtJoin atomic.Uint64
	// announcedConnCount is the table's size that our last heartbeat stated.
	announcedConnCount atomic.Uint32
	// streamsServed counts the streams that this node is serving.
	streamsServed atomic.Int32
	// datagramSize is the largest size of a datagram of records.
	datagramSize atomic.Int64
	// defaultDatagramSize is the datagramSize that is used until the peers report which sizes
	// reach them.
	defaultDatagramSize int

	// wakeup makes runTimers check at once what is due.
	wakeup          chan struct{}
	receiptRequests chan ReceiptRequest
	joined          chan struct{}
	ready           chan struct{}
	tasks           *errgroup.Group

	// sendMu serialises Send, and guards this group of fields.
	sendMu       sync.Mutex
	batchEncoder batchEncoder
	// outbox holds sealed datagrams that wait to be sent in one batch. The first outboxLen are
	// in use.
	outbox    [][]byte
	outboxLen int

	// ringMu guards this group of fields. Where both are held, mu is locked first.
	ringMu            sync.Mutex
	resendRing        resendRing
	lastRecordsSentAt time.Time
	// earlyHeartbeatAt is when a heartbeat must follow the last records. earlyHeartbeat fires
	// then.
	earlyHeartbeatAt time.Time
	earlyHeartbeat   *time.Timer
	// refusedSizeLimit is an upper bound for datagramSize, set when a larger datagram failed
	// with EMSGSIZE at sizeRefusedAt.
	refusedSizeLimit int
	sizeRefusedAt    time.Time
	recordsSent      uint64

	// mu guards the fields from here to servicesInputHash, and each peerState.
	mu    sync.Mutex
	peers map[conntable.NodeID]*peerState
	// heartbeatRequested is set when a peer has asked for an early heartbeat.
	heartbeatRequested bool
	// wantPeerHeartbeats makes our next heartbeat ask the peers for an early one.
	wantPeerHeartbeats bool
	catchUps           map[*catchUp]struct{}
	// The question IDs of this run, which peers echo in their heartbeats, are those above
	// questionIDBase and up to lastQuestionID.
	lastQuestionID  uint64
	questionIDBase  uint64
	lastHeartbeatAt time.Time
	startedAt       time.Time
	// streamsBeingRead counts the streams being read: pulls, repairs and lists of services.
	streamsBeingRead int
	// joinSource is the peer that this node pulls from while it joins.
	joinSource *peerState
	rejoin     rejoinState
	// digestsCompared is closed and replaced when digests are compared.
	digestsCompared chan struct{}
	// pullEnded is closed and replaced when a pull ends.
	pullEnded chan struct{}
	// resendsInWindow counts the datagrams resent since resendWindowStart, for the rate limit.
	// Only handleDatagram uses the two.
	resendsInWindow   int
	resendWindowStart time.Time
	// ownDigestSums has one checksum of this node's whole table for each recent horizon.
	// ownSliceDigests has the checksums of each slice.
	ownDigestSums   digestHistory
	ownSliceDigests sliceDigestHistory

	// ownNameSeenAt and ownNameSeenFrom describe the last message with our name from
	// another sender.
	ownNameSeenAt   time.Time
	ownNameSeenFrom netip.AddrPort
	// nameConflictProvenAt is when another running node last sent a heartbeat with our name.
	// Replays do not count.
	nameConflictProvenAt time.Time

	// ownServices is this node's own list. Its digest was last sent at servicesSentAt.
	ownServices    serviceList
	servicesSentAt time.Time
	// servicesInputHash is a hash of the last argument of SetServices, by which a repeated
	// call returns early.
	servicesInputHash uint64

	// Only sendHeartbeatIfDue uses this group of fields.
	seqAtLastHeartbeat      uint64
	rateSampledAt           time.Time
	recordsSentAtRateSample uint64
	lastRecordsPerSecond    uint32
	lastSizeProbeAt         time.Time
	sizeProbesSent          int

	// Only receive uses this group of fields. They are reused to avoid allocations.
	plaintext        []byte
	decoder          decoder
	bufferRecordFunc func(*conntable.Record)
	datagramRecords  deliveryBuffer
	// clockAtArrival is the version clock's reading when the current datagram arrived.
	clockAtArrival uint64
	// recordsAccepted counts the current datagram's records that were not late.
	recordsAccepted   uint64
	receivedNACK      nack
	receivedHeartbeat heartbeat
}

// NewSession returns a Session for cfg.
func NewSession(cfg Config) *Session {
	cfg.StartPeriod = cmp.Or(cfg.StartPeriod, DefaultStartPeriod)
	defaultSize := defaultMTU - cfg.Transport.Headers()
	cfg.Datagram = cmp.Or(cfg.Datagram, defaultSize)
	keys := cfg.Keys.Clone()
	sealer := seal.NewSealer(keys, sealPurposeDatagram)
	s := &Session{
		cfg: cfg, log: cfg.Log, ownID: cfg.Clock.Node(), incarnation: cfg.Clock.Now(),
		keys: keys, sealer: sealer, opener: seal.NewOpener(keys, sealPurposeDatagram, sealer),
		wakeup: make(chan struct{}, 1), receiptRequests: make(chan ReceiptRequest, maxPeers),
		joined: make(chan struct{}), ready: make(chan struct{}), pullEnded: make(chan struct{}), digestsCompared: make(chan struct{}),
		peers: map[conntable.NodeID]*peerState{}, catchUps: map[*catchUp]struct{}{}, plaintext: make([]byte, 0, 64<<10),
		outbox: make([][]byte, sendBatchSize),
	}
	s.earlyHeartbeat = time.NewTimer(heartbeatInterval)
	s.earlyHeartbeat.Stop()
	// The IDs begin at a random number, so that a replay cannot answer our questions.
	s.questionIDBase = rand.Uint64() >> 1
	s.lastQuestionID = s.questionIDBase + 1
	s.bufferRecordFunc = s.bufferDatagramRecord
	s.datagramRecords.deliver = cfg.Deliver
	s.defaultDatagramSize = min(cfg.Datagram, defaultSize)
	s.datagramSize.Store(int64(s.defaultDatagramSize))
	for i := range s.outbox {
		s.outbox[i] = make([]byte, 0, cfg.Datagram)
	}
	return s
}

// Run runs the protocol until ctx ends. It fails if this machine was restored from a snapshot. The
// caller must then discard its table, and begin with a new Session.
func (s *Session) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	s.tasks = g
	s.startedAt = time.Now()
	g.Go(func() error { return s.cfg.Transport.Receive(ctx, s.handleDatagram) })
	g.Go(func() error { return s.runTimers(ctx) })
	g.Go(func() error { return s.serveStreams(ctx) })
	close(s.ready)
	return g.Wait()
}

// Ready is closed when the session receives and answers.
func (s *Session) Ready() <-chan struct{} { return s.ready }

func (s *Session) String() string { return "peer session" }

// Joined is closed when the reachable peers' tables, as of joining, have been
// delivered, or when the start period has passed without a peer.
func (s *Session) Joined() <-chan struct{} { return s.joined }

// SetSynced sets whether heartbeats announce this node as synced.
func (s *Session) SetSynced(v bool) { s.synced.Store(v); s.wake() }

// NoteFoundAnnounced records that the entries which this node found in its kernel at start are
// announced, or queued for that (see Config.TellsFound).
func (s *Session) NoteFoundAnnounced() { s.hasAnnouncedKernelEntries.Store(true) }

// willAnnounceKernelEntries reports whether our heartbeats still promise to announce the
// entries found in the kernel at start (Config.TellsFound). If NoteFoundAnnounced is not
// called in time, the promise ends and the peers pull our table instead.
func (s *Session) willAnnounceKernelEntries(now time.Time) bool {
	return s.cfg.TellsFound && (s.hasAnnouncedKernelEntries.Load() || now.Sub(s.startedAt) < announceKernelEntriesTimeout)
}

// Drops calls yield with the name and the count of each Drop.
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
	return s.resendRing.highestSeq, s.recordsSent
}

func (s *Session) wake() {
	task.Wake(s.wakeup)
}

// Send announces recs to all peers. It does not fail: a datagram that the system
// refuses is repaired like any other loss.
func (s *Session) Send(recs []conntable.Record) {
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	clock := s.batchEncoder.load(recs, s.ownID, &s.drops)
	now, sealed := time.Now(), false
	for s.sealNextDatagram(clock, now) {
		sealed = true
	}
	s.flushOutbox()
	if sealed {
		s.scheduleEarlyHeartbeat(time.Now())
	}
}

// sealNextDatagram encodes and seals the batch's next datagram. It reports false if no
// records were left.
func (s *Session) sealNextDatagram(clock uint64, now time.Time) bool {
	if s.outboxLen == len(s.outbox) {
		// flushOutbox takes mu, which must be locked before ringMu.
		s.flushOutbox()
	}
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	head := recordsHeader{sequence: s.resendRing.highestSeq + 1, clock: clock}
	message, n := s.batchEncoder.appendNextMessage(head.append(s.resendRing.nextBuffer(), s.ownID), int(s.datagramSize.Load())-seal.Overhead)
	if n == 0 {
		return false
	}
	s.resendRing.store(message, now)
	s.recordsSent += uint64(n)
	s.outbox[s.outboxLen], _ = s.sealer.Seal(s.outbox[s.outboxLen][:0], message)
	s.outboxLen++
	return true
}

func (s *Session) flushOutbox() {
	if s.outboxLen == 0 {
		return
	}
	s.broadcast(s.outbox[:s.outboxLen], false)
	s.outboxLen = 0
}
