package legacy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/ipv4"

	"saru/conntable"
	"saru/internal/netif"
	"saru/syncproto/kernelsync"
)

// DefaultGroup is the default group of the kernel's sync threads (include/net/ip_vs.h,
// IP_VS_SYNC_GROUP and IP_VS_SYNC_PORT).
var DefaultGroup = netip.MustParseAddrPort("224.0.0.81:8848")

// ExampleGroup6 is an IPv6 group; the kernel has no default of that family.
var ExampleGroup6 = netip.MustParseAddrPort("[ff02::81]:8848")

// MaxPorts is how many threads the kernel has at most
// (net/netfilter/ipvs/ip_vs_ctl.c, IPVS_SYNC_PORTS_MAX).
const MaxPorts = 64

const (
	// MaxRecordRate limits the records delivered in a second.
	MaxRecordRate = 50_000

	receiveBatch = 16
	sendBatch    = 16
	maxMessage   = 1<<16 - 1

	// The flags that mark a syncd's records, in version 1 and in the 16 bits of version
	// 0.
	mark1 uint32 = 1 << 31
	mark0 uint32 = 1 << 15
)

// Config configures a Link.
type Config struct {
	Interface string         // of the group
	Group     netip.AddrPort // multicast, IPv4 or IPv6
	Ports     int            // how many are heard, from the group's on; the kernel's threads have one each
	SyncID    uint8          // sent; 0 hears all, as the kernel does
	Version   int            // of the protocol that is sent, 0 or 1; both are heard
	Log       *slog.Logger

	// Deliver receives the legacy directors' records, one at a time. The Connection,
	// with its slices, is valid only during the call. Timeout is 0 if the record had
	// none.
	Deliver func(*conntable.Connection)
}

// Stats are a Link's counters.
type Stats struct {
	Decoded kernelsync.Counts // of received messages
	Heard   uint64            // records delivered
	Syncd   uint64            // records of other syncds
	Flood   uint64            // records above MaxRecordRate
	Told    uint64            // records sent
	Sent    uint64            // datagrams
	Untold  uint64            // records that the protocol cannot encode
	Failed  uint64            // datagrams that the system refused to send
	Down    string            // why nothing passes, if so
}

// A Link connects a syncd to legacy directors. It is a task. Send may be called from
// any goroutine.
type Link struct {
	cfg   Config
	bound *netif.Binding[*sockets]
	up    chan struct{}

	// The receiver's state, used for one datagram at a time.
	dec           kernelsync.Decoder
	second        int64 // of the clock, in which n records were heard
	n             int
	heard         uint64
	syncd         uint64
	flood         uint64
	statsMu       sync.Mutex
	stats         Stats // the counters of the lines above
	records, sent atomic.Uint64
	untold, bad   atomic.Uint64

	mu     sync.Mutex
	conns  []conntable.Connection
	msgs   []ipv4.Message
	filled int
}

// Open joins the group. If the interface is down, Run joins it later.
func Open(cfg Config) (*Link, error) {
	bound, err := netif.Bind(netif.Spec{Key: "legacy.interface", Name: cfg.Interface, Group: cfg.Group.Addr(), Optional: true}, func(at netif.Location) (*sockets, error) {
		return openSockets(at.Interface(), cfg.Group, cfg.Ports)
	})
	if err != nil {
		return nil, err
	}
	return newLink(cfg, bound), nil
}

func newLink(cfg Config, bound *netif.Binding[*sockets]) *Link {
	l := &Link{
		cfg: cfg, up: make(chan struct{}), bound: bound, dec: kernelsync.Decoder{SyncID: cfg.SyncID},
		conns: make([]conntable.Connection, 0, kernelsync.MaxRecords), msgs: make([]ipv4.Message, sendBatch),
	}
	for i := range l.msgs {
		l.msgs[i].Buffers = make([][]byte, 1)
	}
	return l
}

// Close leaves the group. Run must have returned.
func (l *Link) Close() error { return l.bound.Close() }

// Run receives from the group until ctx ends, and joins it again after an outage.
func (l *Link) Run(ctx context.Context) error {
	close(l.up)
	return l.bound.Run(ctx, l.cfg.Log, func(ctx context.Context, s *sockets) error {
		defer context.AfterFunc(ctx, s.interrupt)()
		return s.receive(func(msg []byte) { l.take(msg, time.Now().Unix()) })
	})
}

// Ready is closed when the group is heard.
func (l *Link) Ready() <-chan struct{} { return l.up }

func (l *Link) String() string { return "legacy sync" }

// take decodes one datagram that came in the given second.
func (l *Link) take(msg []byte, second int64) {
	if second != l.second {
		l.second, l.n = second, 0
	}
	mark := mark1
	if len(msg) > 0 && msg[0] != 0 {
		mark = mark0
	}
	// The decoder counts malformed messages by reason.
	_ = l.dec.Decode(msg, func(c *conntable.Connection) {
		switch {
		case c.Flags&mark != 0:
			l.syncd++
		case l.n >= MaxRecordRate:
			l.flood++
		default:
			l.n++
			l.heard++
			l.cfg.Deliver(c)
		}
	})
	l.statsMu.Lock()
	l.stats = Stats{Decoded: l.dec.Counts, Heard: l.heard, Syncd: l.syncd, Flood: l.flood}
	l.statsMu.Unlock()
}

// Stats returns the counters.
func (l *Link) Stats() Stats {
	l.statsMu.Lock()
	st := l.stats
	l.statsMu.Unlock()
	st.Told, st.Sent, st.Untold, st.Failed = l.records.Load(), l.sent.Load(), l.untold.Load(), l.bad.Load()
	if l.bound != nil {
		st.Down = l.bound.Problem()
	}
	return st
}

// errDown says that the interface is away.
var errDown = errors.New("legacy: the interface is unavailable")

// Send announces conns to the group, and returns how many were sent. Timeout is a
// connection's remaining time, or a template's whole timeout. Connections that cannot
// be encoded are counted and skipped. Send modifies conns.
func (l *Link) Send(conns []conntable.Connection) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s, ok := l.bound.Sockets()
	if !ok {
		return 0, errDown
	}
	n := 0
	for len(conns) > 0 {
		took, encoded := l.encode(s, conns)
		n += encoded
		conns = conns[took:]
		if l.filled == len(l.msgs) || len(conns) == 0 {
			if err := l.flush(s); err != nil {
				return n, err
			}
		}
	}
	l.records.Add(uint64(n))
	return n, nil
}

// encode makes one message of the first of conns. It returns how many it
// used up, and how many are in the message.
func (l *Link) encode(s *sockets, conns []conntable.Connection) (took, encoded int) {
	encode, mark := kernelsync.AppendMessage, mark1
	if l.cfg.Version == 0 {
		encode, mark = kernelsync.AppendMessage0, mark0
	}
	few := conns[:min(len(conns), kernelsync.MaxRecords)]
	for i := range few {
		few[i].Flags |= mark
	}
	buf := &l.msgs[l.filled].Buffers[0]
	var err error
	if *buf, encoded, err = encode((*buf)[:0], l.cfg.SyncID, s.room, few); err != nil {
		l.untold.Add(1)
		return 1, 0
	}
	l.msgs[l.filled].Addr = s.group
	l.filled++
	return encoded, encoded
}

func (l *Link) flush(s *sockets) error {
	msgs := l.msgs[:l.filled]
	l.filled = 0
	for len(msgs) > 0 {
		n, err := s.out.WriteBatch(msgs, 0)
		if err != nil {
			l.bad.Add(uint64(len(msgs)))
			return fmt.Errorf("legacy: send to %v: %w", net.UDPAddrFromAddrPort(l.cfg.Group), err)
		}
		l.sent.Add(uint64(n))
		msgs = msgs[n:]
	}
	return nil
}
