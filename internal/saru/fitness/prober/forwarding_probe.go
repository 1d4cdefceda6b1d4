package prober

import (
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
	"saru/internal/saru/fitness/proberules"
	"saru/partition"
	"saru/partition/lan"
	"saru/partition/nft"
)

// probesPerRound is how often a probe is sent until it comes back. So a round is hardly ever lost by chance,
// and a master that only loses some packets does not get the other directors' clients as well.
const probesPerRound = 16

// sendRound sends a probe of each family to the master's MAC. open and rest are this director's buckets.
//
// BUG(forwarding): With sense = "src-addr" all probes fall into one bucket. Beside a master of release 0.6.0,
// a director tests nothing unless it has that bucket. So a trial may last until the master is upgraded.
func (c *ForwardingCheck) sendRound(mac [6]byte, open, rest partition.Set, needsBuckets bool) proberules.RoundResult {
	if s := c.Settings(); s != c.settings {
		c.settings = s
		// The plan was validated when the share adopted it.
		c.divider, _ = partition.NewDivider(s.Plan())
	}
	if c.divider == nil {
		return proberules.RoundUntested
	}
	result := proberules.RoundUntested
	for _, is4 := range []bool{true, false} {
		var buckets partition.Set
		if !needsBuckets {
			buckets = partition.FullSet(c.divider.Buckets).Minus(rest)
		}
		// The filter admits a probe of an own bucket, and the kernel may then find its source impossible.
		if !is4 || !lan.LogsMartians(c.settings.Interface) {
			buckets = buckets.Union(open)
		}
		s, ok := c.composeProbe(is4, buckets, needsBuckets)
		if !ok {
			continue
		}
		s.dstMAC = mac
		switch isBack, err := sendAndAwaitReturn(c.settings.Interface, s, proberules.ReplyTimeout(c.settings.Lease)); {
		case err != nil:
			// No probe was sent.
		case !isBack:
			return proberules.RoundLost
		default:
			result = proberules.RoundReturned
		}
	}
	return result
}

// composeProbe returns a probe that comes back in one of the buckets. ok is false if there is none.
// keepsSource is for a master of release 0.6.0.
func (c *ForwardingCheck) composeProbe(is4 bool, buckets partition.Set, keepsSource bool) (s segment, ok bool) {
	i := slices.IndexFunc(c.vips, func(v netip.Prefix) bool { return v.Addr().Is4() == is4 })
	if i < 0 || buckets.Empty() {
		return s, false
	}
	p := probePath{is4: is4, divider: c.divider}
	from := p.findSourceAddr(c.settings)
	if !from.IsValid() {
		return s, false
	}
	p.sourceAddr = from
	if !keepsSource {
		p.sourceAddr = nft.SourceOfReturnedProbe(from)
	}
	to := netip.AddrPortFrom(c.vips[i].Addr(), discardPort)
	port, _, ok := p.pickSourcePort(to, buckets, proberules.ACKProbe)
	return segment{src: netip.AddrPortFrom(from, port), dst: to, flags: flagRST, seq: nft.ForwardingProbeSeq, ack: rand.Uint32()}, ok
}

// sendAndAwaitReturn sends a segment until it arrives here again, and reports whether it did in time.
func sendAndAwaitReturn(device string, s segment, timeout time.Duration) (isBack bool, err error) {
	var b probeBatch
	defer func() { err = errors.Join(err, b.close()) }()
	// Only a socket for all protocols gets a frame before the share's filter drops it.
	if err := b.openPacketSocket(device, unix.ETH_P_ALL, filterForReturnOf(&s)); err != nil {
		return false, err
	}
	s.srcMAC = b.ownMAC
	_, etherType := familyAndEtherTypeOf(s.dst.Addr())
	b.linkAddr.Protocol = sock.NetworkOrder(etherType)
	for range probesPerRound {
		if err := b.writeSegment(&s); err != nil {
			return false, err
		}
		if isBack, err := b.awaitAnyFrame(timeout / probesPerRound); isBack || err != nil {
			return isBack, err
		}
	}
	return false, nil
}

// filterForReturnOf returns a socket filter that accepts a probe which a Forwarder has marked. Its random
// ack identifies it.
func filterForReturnOf(s *segment) []bpf.Instruction {
	const tcpSeqOffset, tcpAckOffset = 4, 8
	tcpStart := uint32(ethernetHeaderSize + ipv6HeaderSize)
	if s.dst.Addr().Is4() {
		tcpStart = ethernetHeaderSize + ipv4HeaderSize
	}
	return []bpf.Instruction{
		bpf.LoadAbsolute{Off: tcpStart + tcpAckOffset, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: s.ack, SkipTrue: 3},
		bpf.LoadAbsolute{Off: tcpStart + tcpSeqOffset, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: s.seq<<16 | s.seq>>16, SkipTrue: 1},
		bpf.RetConstant{Val: replyCaptureSize},
		bpf.RetConstant{Val: 0},
	}
}

// awaitAnyFrame reports whether a frame passes the socket's filter in time.
func (b *probeBatch) awaitAnyFrame(timeout time.Duration) (bool, error) {
	for until := time.Now().Add(timeout); ; {
		_, err := b.receive(int(b.fds[0].Fd))
		switch left := time.Until(until); {
		case !errors.Is(err, unix.EAGAIN):
			return err == nil, err
		case left <= 0:
			return false, nil
		default:
			// An interrupted wait is repeated.
			_, _ = unix.Poll(b.fds, int(left.Milliseconds())+1)
		}
	}
}
