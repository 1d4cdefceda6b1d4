package lan

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/base/limit"
)

// answerRequests answers the requests on one socket until ctx ends.
func (l *LAN) answerRequests(ctx context.Context, socket *os.File, limiter *senderLimiter, answer func(frame []byte) error) error {
	stop := context.AfterFunc(ctx, func() { socket.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	buf := make([]byte, maxFrameLen)
	for ctx.Err() == nil {
		n, err := socket.Read(buf)
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENETDOWN):
			// The kernel reports this once when the link goes down. The socket stays usable.
			continue
		case err != nil:
			return fmt.Errorf("lan: read from %s: %w", l.cfg.Interface, err)
		}
		if !limiter.allow(ctx, buf[:n]) {
			continue
		}
		if err := answer(buf[:n]); err != nil && !isTemporarySendError(err) {
			return err
		}
	}
	return nil
}

// isTemporarySendError reports whether a failed send merely lost one frame. A missing
// interface counts as temporary, because the caller that watches Link handles it.
func isTemporarySendError(err error) bool {
	var gone netlink.LinkNotFoundError
	return limit.IsResourceExhausted(err) || errors.As(err, &gone) || slices.ContainsFunc([]error{unix.ENETDOWN, unix.EAGAIN, unix.ENXIO, unix.ENODEV},
		func(e error) bool { return errors.Is(err, e) })
}

func (l *LAN) isVIP(a netip.Addr) bool { return l.vips.Load().index.Contains(a) }

// isOurMAC reports whether mac is Config.MAC or Config.Flooded. A director of 0.6.0 may name the latter.
func (l *LAN) isOurMAC(mac [6]byte) bool {
	return mac == l.vipMAC() || slices.Equal(mac[:], l.cfg.Flooded)
}

// reportConflict counts and reports another host's claim to a virtual address.
func (l *LAN) reportConflict(addr netip.Addr, mac [6]byte) {
	l.addressConflicts.Add(1)
	if l.cfg.Claimed != nil {
		l.cfg.Claimed(addr, mac[:])
	}
}

// shouldAnswer counts a request for a virtual address, and reports whether this director
// answers it.
func (l *LAN) shouldAnswer(request []byte, vip, sender netip.Addr) bool {
	l.vipRequestsSeen.Add(1)
	return l.answersFor(vip, sender, [6]byte(request[6:]))
}

func (l *LAN) answersFor(vip, sender netip.Addr, host [6]byte) bool {
	if l.cfg.Answer == nil || !l.cfg.Answer(sender) {
		return false
	}
	return l.cfg.AnswersFor == nil || l.cfg.AnswersFor(vip, sender, host)
}

func (l *LAN) answerARP(frame []byte) error {
	p, err := parseARP(frame)
	if err != nil {
		l.malformedMessages.Add(1)
		return nil
	}
	if l.isVIP(p.senderIP) && !l.isOurMAC(p.senderMAC) {
		l.reportConflict(p.senderIP, p.senderMAC)
		return nil
	}
	if p.op != arpOpRequest || p.senderIP == p.targetIP || !l.isVIP(p.targetIP) || !isUnicast(p.senderMAC) || !l.shouldAnswer(frame, p.targetIP, p.senderIP) {
		return nil
	}
	reply := arpPacket{op: arpOpReply, senderMAC: l.vipMAC(), senderIP: p.targetIP, targetMAC: p.senderMAC, targetIP: p.senderIP}
	if err := l.send(l.arpSocket, reply.appendFrame, p.senderMAC); err != nil {
		return err
	}
	l.answersSent.Add(1)
	return nil
}

// answerND answers a neighbour solicitation (RFC 4861 section 7.2.4).
func (l *LAN) answerND(frame []byte) error {
	p, err := parseND(frame)
	if err != nil {
		l.malformedMessages.Add(1)
		return nil
	}
	claims := p.icmpType == neighbourAdvertisement && l.isVIP(p.target) || p.icmpType == neighbourSolicitation && l.isVIP(p.src)
	if claims && !l.isOurMAC(p.mac) {
		claimed := p.target
		if p.icmpType == neighbourSolicitation {
			claimed = p.src
		}
		l.reportConflict(claimed, p.mac)
		return nil
	}
	if p.icmpType != neighbourSolicitation || !l.isVIP(p.target) || p.src == p.target || !l.shouldAnswer(frame, p.target, p.src) {
		return nil
	}
	reply := ndPacket{icmpType: neighbourAdvertisement, flags: ndFlagSolicited | l.advertisementFlags(), src: p.target, dst: p.src, target: p.target, mac: l.vipMAC()}
	to := p.mac
	switch {
	case p.src == unspecifiedIPv6: // duplicate address detection (RFC 4862 section 5.4.3)
		reply.flags = reply.flags &^ ndFlagSolicited
		reply.dst = allNodesGroup
		to = multicastMAC(allNodesGroup)
	case !isUnicast(to):
		to = [6]byte(frame[6:])
	}
	if !isUnicast(to) && reply.dst != allNodesGroup {
		l.malformedMessages.Add(1)
		return nil
	}
	if err := l.send(l.ndSocket, reply.appendFrame, to); err != nil {
		return err
	}
	l.answersSent.Add(1)
	return nil
}

// advertisementFlags returns the flags that all advertisements carry. Like the kernel, it sets the
// router flag while the interface forwards.
func (l *LAN) advertisementFlags() byte {
	// After an error the last known value counts.
	if forwards, err := l.netlinkDumpConn.ForwardsIPv6(l.ifindex); err == nil {
		l.forwardsIPv6.Store(forwards)
	}
	if l.cfg.Router || l.forwardsIPv6.Load() {
		return ndFlagRouter | ndFlagOverride
	}
	return ndFlagOverride
}

// sourceMAC returns the Ethernet source for outgoing frames. That is the interface's current
// MAC, and must never be the shared MAC.
func (l *LAN) sourceMAC() (own [6]byte, err error) {
	link, err := l.netlinkHandle.LinkByIndex(l.ifindex)
	if err != nil {
		return own, fmt.Errorf("lan: interface %s: %w", l.cfg.Interface, err)
	}
	mac := link.Attrs().HardwareAddr
	if len(mac) != 6 || [6]byte(mac) == l.vipMAC() && !l.cfg.Own {
		return own, fmt.Errorf("lan: interface %s has the address %v: nothing may be sent from the shared MAC", l.cfg.Interface, mac)
	}
	return [6]byte(mac), nil
}

// send sends a frame from the interface's own MAC.
func (l *LAN) send(socket *os.File, appendFrame func(b []byte, dst, src [6]byte) []byte, dst [6]byte) error {
	own, err := l.sourceMAC()
	if err != nil {
		return err
	}
	var buf [ndFrameLen]byte
	return l.writeFrame(socket, appendFrame(buf[:0], dst, own))
}

func (l *LAN) writeFrame(socket *os.File, frame []byte) error {
	if l.cfg.Speaks != nil && !l.cfg.Speaks() {
		return nil
	}
	if _, err := socket.Write(frame); err != nil {
		return fmt.Errorf("lan: send on %s: %w", l.cfg.Interface, err)
	}
	return nil
}
