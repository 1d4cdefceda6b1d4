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

// MaxPorts is the largest number of sync threads that a kernel runs in one role
// (net/netfilter/ipvs/ip_vs_ctl.c, IPVS_SYNC_PORTS_MAX).
const MaxPorts = 64

const (
	// MaxRecordRate limits the records delivered in a second.
	MaxRecordRate = 50_000

	receiveBatchSize = 16
	sendBatchSize    = 16
	maxMessageSize   = 1<<16 - 1

	// syncd sets one of these connection flags in each record that it sends, so that other
	// syncds can drop it. Version 0 of the protocol has only 16 bits of flags, and needs its
	// own.
	flagSentBySyncdV1 uint32 = 1 << 31
	flagSentBySyncdV0 uint32 = 1 << 15
)

// Config configures a Link.
type Config struct {
	// Interface is the name of the interface on which the group is joined.
	Interface string
	// Group is the multicast group, IPv4 or IPv6.
	Group netip.AddrPort
	// Ports is the number of consecutive ports to listen on, beginning with the group's. Each
	// of the kernel's threads has its own port.
	Ports int
	// SyncID is sent with each message, and is the only ID that is accepted. With 0 all are
	// accepted, as in the kernel.
	SyncID uint8
	// Version is the protocol version that is sent, 0 or 1. Both are received.
	Version int
	Log     *slog.Logger

	// Deliver receives the legacy directors' records, one at a time. The Connection,
	// with its slices, is valid only during the call. Timeout is 0 if the record had
	// none.
	Deliver func(*conntable.Connection)
}

// Stats are a Link's counters.
type Stats struct {
	// Decoded has the decoder's counters for the received messages.
	Decoded kernelsync.Counts
	// Heard counts the records that were delivered.
	Heard uint64
	// Syncd counts the records of other syncds, which are dropped.
	Syncd uint64
	// Flood counts the records that were dropped for exceeding MaxRecordRate.
	Flood uint64
	// Told counts the records that were sent.
	Told uint64
	// Sent counts the datagrams that were sent.
	Sent uint64
	// Untold counts the records that the protocol cannot encode.
	Untold uint64
	// Failed counts the datagrams that the system refused to send.
	Failed uint64
	// Down describes why the link is unusable. It is empty while the link works.
	Down string
}

// A Link exchanges connections with legacy directors, those that use the kernel's sync
// protocol, over a multicast group. Send may be called from any goroutine.
type Link struct {
	cfg Config
	// binding is nil while the Link is closed.
	binding atomic.Pointer[netif.Binding[*sockets]]

	// This group of fields is used only while a received datagram is handled, one at a time.
	dec kernelsync.Decoder
	// deliveredThisSecond counts the records of currentSecond, for the rate limit.
	currentSecond       int64
	deliveredThisSecond int
	recordsDelivered    uint64
	recordsFromSyncds   uint64
	recordsRateLimited  uint64
	statsMu             sync.Mutex
	// receiveStats is a copy of the receiver's counters, guarded by statsMu.
	receiveStats                     Stats
	recordsSent, datagramsSent       atomic.Uint64
	unencodableRecords, sendFailures atomic.Uint64

	// mu guards the sender's state.
	mu          sync.Mutex
	sendMsgs    []ipv4.Message
	pendingMsgs int
}

// New returns a Link that is closed.
func New(cfg Config) *Link {
	l := &Link{cfg: cfg, dec: kernelsync.Decoder{SyncID: cfg.SyncID}, sendMsgs: make([]ipv4.Message, sendBatchSize)}
	for i := range l.sendMsgs {
		l.sendMsgs[i].Buffers = make([][]byte, 1)
	}
	return l
}

// Open joins the group. If the interface is down, Run joins it later. A Link may be opened again
// after Close, and keeps its counters.
func (l *Link) Open() error {
	spec := netif.Spec{SettingName: "legacy.interface", InterfaceName: l.cfg.Interface, MulticastGroup: l.cfg.Group.Addr(), MayStartDown: true}
	bound, err := netif.Bind(spec, func(at netif.Location) (*sockets, error) {
		return openSockets(at.Interface(), l.cfg.Group, l.cfg.Ports)
	})
	l.binding.Store(bound)
	return err
}

// Close leaves the group and closes the sockets, if the Link is open. Run must have returned.
func (l *Link) Close() error {
	if bound := l.binding.Swap(nil); bound != nil {
		return bound.Close()
	}
	return nil
}

// Run receives from the group until ctx ends, and joins it again after an outage. The Link must be open.
func (l *Link) Run(ctx context.Context) error {
	return l.binding.Load().Run(ctx, l.cfg.Log, func(ctx context.Context, s *sockets) error {
		defer context.AfterFunc(ctx, s.interrupt)()
		return s.receive(func(msg []byte) { l.handleDatagram(msg, time.Now().Unix()) })
	})
}

// handleDatagram decodes one datagram that arrived in the given second.
func (l *Link) handleDatagram(msg []byte, second int64) {
	if second != l.currentSecond {
		l.currentSecond, l.deliveredThisSecond = second, 0
	}
	mark := flagSentBySyncdV1
	if len(msg) > 0 && msg[0] != 0 {
		mark = flagSentBySyncdV0
	}
	// The decoder counts malformed messages by reason.
	_ = l.dec.Decode(msg, func(c *conntable.Connection) {
		switch {
		case c.Flags&mark != 0:
			l.recordsFromSyncds++
		case l.deliveredThisSecond >= MaxRecordRate:
			l.recordsRateLimited++
		default:
			l.deliveredThisSecond++
			l.recordsDelivered++
			l.cfg.Deliver(c)
		}
	})
	l.statsMu.Lock()
	l.receiveStats = Stats{Decoded: l.dec.Counts, Heard: l.recordsDelivered, Syncd: l.recordsFromSyncds, Flood: l.recordsRateLimited}
	l.statsMu.Unlock()
}

// Stats returns the counters.
func (l *Link) Stats() Stats {
	l.statsMu.Lock()
	st := l.receiveStats
	l.statsMu.Unlock()
	st.Told = l.recordsSent.Load()
	st.Sent = l.datagramsSent.Load()
	st.Untold = l.unencodableRecords.Load()
	st.Failed = l.sendFailures.Load()
	if bound := l.binding.Load(); bound != nil {
		st.Down = bound.Problem()
	}
	return st
}

// errInterfaceDown is returned while the interface is missing or down.
var errInterfaceDown = errors.New("legacy: the interface is unavailable")

// Send announces conns to the group, and returns how many were sent. Timeout is a
// connection's remaining time, or a template's whole timeout. Connections that cannot
// be encoded are counted and skipped. Send modifies conns.
func (l *Link) Send(conns []conntable.Connection) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	bound := l.binding.Load()
	if bound == nil {
		return 0, net.ErrClosed
	}
	s, ok := bound.Sockets()
	if !ok {
		return 0, errInterfaceDown
	}
	n := 0
	for len(conns) > 0 {
		consumed, encoded := l.encodeMessage(s, conns)
		n += encoded
		conns = conns[consumed:]
		if l.pendingMsgs == len(l.sendMsgs) || len(conns) == 0 {
			if err := l.flush(s); err != nil {
				return n, err
			}
		}
	}
	l.recordsSent.Add(uint64(n))
	return n, nil
}

// encodeMessage encodes one message from the front of conns. It returns how many connections
// it consumed, and how many of them are in the message.
func (l *Link) encodeMessage(s *sockets, conns []conntable.Connection) (consumed, encoded int) {
	encode, mark := kernelsync.AppendMessage, flagSentBySyncdV1
	if l.cfg.Version == 0 {
		encode, mark = kernelsync.AppendMessage0, flagSentBySyncdV0
	}
	few := conns[:min(len(conns), kernelsync.MaxRecords)]
	for i := range few {
		few[i].Flags |= mark
	}
	buf := &l.sendMsgs[l.pendingMsgs].Buffers[0]
	var err error
	if *buf, encoded, err = encode((*buf)[:0], l.cfg.SyncID, s.maxPayload, few); err != nil {
		l.unencodableRecords.Add(1)
		return 1, 0
	}
	l.sendMsgs[l.pendingMsgs].Addr = s.group
	l.pendingMsgs++
	return encoded, encoded
}

func (l *Link) flush(s *sockets) error {
	msgs := l.sendMsgs[:l.pendingMsgs]
	l.pendingMsgs = 0
	for len(msgs) > 0 {
		n, err := s.batchWriter.WriteBatch(msgs, 0)
		if err != nil {
			l.sendFailures.Add(uint64(len(msgs)))
			return fmt.Errorf("legacy: send to %v: %w", net.UDPAddrFromAddrPort(l.cfg.Group), err)
		}
		l.datagramsSent.Add(uint64(n))
		msgs = msgs[n:]
	}
	return nil
}
