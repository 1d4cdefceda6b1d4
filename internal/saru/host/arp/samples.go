package arp

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/rawsys"
	"saru/internal/kernel/sock"
)

// These are offsets in a frame with a neighbour advertisement.
const (
	ipv6NextHeaderOffset = 20
	// sampleSenderOffset is that of the last six bytes of the IPv6 destination.
	sampleSenderOffset = 48
	icmpTypeOffset     = 54
)

// maxSamplesPerRead bounds the work that other hosts' frames can cause.
const maxSamplesPerRead = 64

// A SampleConn sends and receives samples. A sample is an ARP reply or a neighbour advertisement that
// puts a virtual address at the shared MAC, so a switch's filter treats it like the master's answers.
// But it is sent to the shared MAC, so only directors take it, and no client learns from it.
type SampleConn struct {
	port        *Port
	sharedMAC   [6]byte
	arpFD, ndFD int
	// ownIPv4 is the replies' target, since ARP suppression drops gratuitous ones. It may be zero.
	ownIPv4 netip.Addr
	// nextAt is when the next samples may be sent.
	nextAt time.Duration
}

// OpenSampleConn opens a SampleConn. The caller makes the interface receive frames for sharedMAC.
func (p *Port) OpenSampleConn(sharedMAC [6]byte) (_ *SampleConn, err error) {
	c := &SampleConn{port: p, sharedMAC: sharedMAC}
	if own := p.listOwnIPv4(); len(own) > 0 {
		c.ownIPv4 = own[0].Addr()
	}
	c.arpFD, err = c.openSocket(unix.ETH_P_ARP, requireBytes(arpSenderMACOffset, sharedMAC[:]...))
	if err != nil {
		return nil, fmt.Errorf("ARP on %s: %w", p.config.Device, err)
	}
	isAdvertisement := slices.Concat(requireBytes(ipv6NextHeaderOffset, unix.IPPROTO_ICMPV6), requireBytes(icmpTypeOffset, sock.NeighbourAdvertisement))
	c.ndFD, err = c.openSocket(unix.ETH_P_IPV6, isAdvertisement)
	if err != nil {
		return nil, fmt.Errorf("neighbour discovery on %s: %w", p.config.Device, errors.Join(err, unix.Close(c.arpFD)))
	}
	return c, nil
}

func (c *SampleConn) openSocket(etherType uint16, conditions []bpf.Instruction) (int, error) {
	filter := slices.Concat(conditions, requireBytes(0, c.sharedMAC[:]...), sock.DropOtherVLANs(c.port.ifindex))
	filter = append(filter, bpf.RetConstant{Val: icmpTypeOffset})
	return sock.PacketSocket{Ifindex: c.port.ifindex, EtherType: etherType, Filter: filter}.Open()
}

// requireBytes returns a part of a socket filter, which drops the frames with other bytes at offset.
func requireBytes(offset uint32, want ...byte) (program []bpf.Instruction) {
	for i, b := range want {
		program = append(program,
			bpf.LoadAbsolute{Off: offset + uint32(i), Size: 1},
			bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(b), SkipTrue: 1},
			bpf.RetConstant{Val: 0})
	}
	return program
}

// Send sends a sample for each address, or none if the budget refuses one. It reports whether it has
// sent them. A sample that the kernel refuses is lost, as on the network.
func (c *SampleConn) Send(vips []netip.Addr) bool {
	now := c.port.agent.now()
	if now < c.nextAt {
		return false
	}
	for _, vip := range vips {
		if !c.port.maySend(vip, prompt) {
			return false
		}
	}
	// The samples of many shares must not use up the interface's budget.
	c.nextAt = now + time.Duration(c.countOtherShares())*time.Second
	own, shared := c.port.ownMAC.get(), c.sharedMAC
	for _, vip := range vips {
		if vip.Is4() {
			reply := sock.ARP{Op: sock.ARPReply, SenderMAC: shared, SenderIP: vip, TargetMAC: shared, TargetIP: cmp.Or(c.ownIPv4, vip)}
			_ = rawsys.Send(c.arpFD, reply.AppendFrame(nil, shared, own))
			continue
		}
		// The destination names the sender, because a bond may give this frame another source MAC.
		dst := [16]byte{0xfe, 0x80}
		copy(dst[len(dst)-len(own):], own[:])
		const solicited = 0x40 // RFC 4861, section 4.4
		advertisement := sock.ND{Type: sock.NeighbourAdvertisement, Flags: solicited, Src: vip, Dst: netip.AddrFrom16(dst), Target: vip, MAC: shared}
		_ = rawsys.Send(c.ndFD, advertisement.AppendFrame(nil, shared, own))
	}
	return true
}

func (c *SampleConn) countOtherShares() int {
	c.port.agent.mu.Lock()
	defer c.port.agent.mu.Unlock()
	return len(c.port.agent.ports) - 1
}

// ReadSenders returns the senders' MACs of the waiting samples of one family. It never blocks.
func (c *SampleConn) ReadSenders(is4 bool) (senders [][6]byte) {
	fd, offset := c.ndFD, sampleSenderOffset
	if is4 {
		fd, offset = c.arpFD, frameSourceOffset
	}
	for range maxSamplesPerRead {
		var frame [icmpTypeOffset]byte
		if _, err := rawsys.Read(fd, frame[:]); err != nil {
			break
		}
		senders = append(senders, [6]byte(frame[offset:]))
	}
	return senders
}

// Close closes the sockets.
func (c *SampleConn) Close() error { return errors.Join(unix.Close(c.arpFD), unix.Close(c.ndFD)) }
