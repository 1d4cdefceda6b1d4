package lanwatch

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sync/errgroup"

	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

// A PingListener learns the results. *engine.Engine is one.
type PingListener interface {
	PingOK(ctx context.Context)              // a node has answered
	Pinged(ctx context.Context, n uint64)    // a node has answered AskNow(n)
	SetReach(ctx context.Context, nodes int) // so many nodes answer
	SetFault(ctx context.Context, f fault.Fault)
}

// A Pinger pings the ping nodes. A director whose only peer is deaf learns from a reply
// that its own sending works. A director that reaches fewer nodes than its peers gives
// them its share. It is a task.
//
// What must hold:
//
//   - Only a reply with the random token of one of the last two requests counts.
//   - A newly configured node counts as reached at first, so a reload moves no share.
type Pinger struct {
	log    *slog.Logger
	nodes  []netip.Addr
	missed []int // per node: rounds since it last answered
	// unreached is the number of silent nodes in the last report of a fault.
	unreached int
	every     time.Duration
	listener  PingListener
	conn      *icmp.PacketConn // nil while nobody is to be asked
	next      chan []netip.Addr
	up        chan struct{}
	asked     [2]echoRound // the last two
	urgent    chan uint64
	mu        sync.Mutex // held to change nodes, conn and asked, which send reads
}

const icmpHeaderSize = 8 // RFC 792: type, code, checksum, identifier, sequence number

// A echoRound identifies one round of echo requests. Replies are not authenticated, yet
// they influence the quorum. The random token limits forgery to hosts that saw the
// request.
type echoRound struct {
	seq   uint16
	token [8]byte
}

// ask makes the next question, as the body of an echo request.
func (p *Pinger) ask(seq uint16) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asked[1], p.asked[0] = p.asked[0], echoRound{seq: seq}
	rand.Read(p.asked[0].token[:])
	return p.asked[0].token[:]
}

// answers reports whether an ICMP message answers one of the last two questions.
func (p *Pinger) answers(m []byte, id int) bool {
	if len(m) < icmpHeaderSize || m[0] != byte(ipv4.ICMPTypeEchoReply) || int(binary.BigEndian.Uint16(m[4:])) != id {
		return false
	}
	seq := binary.BigEndian.Uint16(m[6:])
	return slices.ContainsFunc(p.asked[:], func(q echoRound) bool {
		return q.seq == seq && q.seq != 0 && bytes.Equal(m[icmpHeaderSize:], q.token[:])
	})
}

// OpenPinger returns a Pinger for the nodes of s, which may be none.
func OpenPinger(log *slog.Logger, s *settings.Share, l PingListener) (*Pinger, error) {
	p := &Pinger{log: log, every: s.Lease / 3, listener: l, next: make(chan []netip.Addr, 1), urgent: make(chan uint64, 1), up: make(chan struct{})}
	return p, p.take(s.Ping)
}

// pingID distinguishes our requests from other programs'.
func pingID() int { return os.Getpid() & 0xffff }

// onlyReplies filters a socket for echo replies with an id. The filter's input begins
// with the IPv4 header.
func onlyReplies(c *icmp.PacketConn, id int) error {
	program, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadMemShift{Off: 0},
		bpf.LoadIndirect{Off: 0, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: uint32(ipv4.ICMPTypeEchoReply), SkipTrue: 3},
		bpf.LoadIndirect{Off: 4, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: uint32(id), SkipTrue: 1},
		bpf.RetConstant{Val: 1 << 16},
		bpf.RetConstant{Val: 0},
	})
	if err != nil {
		return err
	}
	return c.IPv4PacketConn().SetBPF(program)
}

// take sets the nodes, and opens the socket if needed.
func (p *Pinger) take(nodes []netip.Addr) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(nodes) > 0 && p.conn == nil {
		if p.conn, err = icmp.ListenPacket("ip4:icmp", "0.0.0.0"); err != nil {
			return fmt.Errorf("cluster.ping: open an ICMP socket: %w", err)
		}
		// The socket gets a copy of all ICMP that comes to this host.
		if err := onlyReplies(p.conn, pingID()); err != nil {
			return fmt.Errorf("cluster.ping: %w", err)
		}
	}
	p.nodes, p.missed = nodes, make([]int, len(nodes))
	return nil
}

// Change replaces the nodes at the next round. The last call wins.
func (p *Pinger) Change(nodes []netip.Addr) {
	select {
	case <-p.next:
	default:
	}
	p.next <- nodes
}

// Ready is closed when the nodes are asked.
func (p *Pinger) Ready() <-chan struct{} { return p.up }

func (p *Pinger) String() string { return "ping" }

// Run asks until ctx ends. Only answers to the last two questions count.
func (p *Pinger) Run(ctx context.Context) error {
	close(p.up)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return p.rounds(ctx) })
	g.Go(func() error { return p.sendUrgent(ctx) })
	return g.Wait()
}

// rounds asks all nodes every third of a lease.
func (p *Pinger) rounds(ctx context.Context) error {
	for i := range p.missed {
		p.missed[i] = reachRounds
	}
	id := pingID()
	buf := make([]byte, 256)
	for seq := uint16(1); ctx.Err() == nil; seq = max(1, seq+1) {
		select {
		case nodes := <-p.next:
			p.retake(ctx, nodes)
		default:
		}
		if len(p.nodes) == 0 {
			select {
			case nodes := <-p.next:
				p.retake(ctx, nodes)
			case <-ctx.Done():
			}
			continue
		}
		p.ask(seq)
		if err := p.send(nil); err != nil {
			return err
		}
		if err := p.listen(ctx, buf, id); err != nil {
			return err
		}
		p.reportReach(ctx)
	}
	return nil
}

// retake replaces the nodes. They count as reached for some rounds, so that the change
// moves no share.
func (p *Pinger) retake(ctx context.Context, nodes []netip.Addr) {
	if err := p.take(nodes); err != nil {
		p.log.Error("cannot change the ping nodes", "err", err)
		return
	}
	if len(nodes) == 0 {
		p.reportReach(ctx)
	}
}

// reachRounds is how many questions in a row a node may leave unanswered and
// still counts as reached.
const reachRounds = 3

// reportReach ends a round.
func (p *Pinger) reportReach(ctx context.Context) {
	reached := 0
	for i := range p.missed {
		if p.missed[i] < reachRounds {
			reached++
			p.missed[i]++
		}
	}
	p.listener.SetReach(ctx, reached)
	// The fault itself moves no share. The protocol compares the directors' counts.
	if unreached := len(p.nodes) - reached; unreached != p.unreached {
		p.unreached = unreached
		f := fault.Fault{Source: fault.Ping, Effect: fault.Warn, Unlisted: true}
		if unreached > 0 {
			f.Message = fmt.Sprintf("%d of %d ping nodes do not reply", unreached, len(p.nodes))
		}
		p.listener.SetFault(ctx, f)
	}
}

// listen hears answers until the next question is due.
func (p *Pinger) listen(ctx context.Context, buf []byte, id int) error {
	if err := p.conn.SetReadDeadline(time.Now().Add(p.every)); err != nil {
		return fmt.Errorf("ping: %w", err)
	}
	for ctx.Err() == nil {
		n, from, err := p.conn.ReadFrom(buf)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("ping: %w", err)
		}
		a, ok := from.(*net.IPAddr)
		reply, number := cutNumber(buf[:n])
		if !ok || !p.answers(reply, id) {
			continue
		}
		node, _ := netip.AddrFromSlice(a.IP)
		i := slices.Index(p.nodes, node.Unmap())
		if i < 0 {
			continue
		}
		p.missed[i] = 0
		p.listener.PingOK(ctx)
		if number != 0 {
			p.listener.Pinged(ctx, number)
		}
	}
	return nil
}

// Close closes the socket. Call it after Run has returned.
func (p *Pinger) Close() error {
	if p.conn == nil {
		return nil
	}
	return p.conn.Close()
}
