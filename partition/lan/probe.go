package lan

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/kernel/sock"
)

// probeRounds is the number of requests for each address, since frames may be lost.
const probeRounds = 3

// Probe checks whether other hosts use the addresses (RFC 5227 section 2.1, RFC 4862 section
// 5.4). It returns, for each address, the last MAC that answered within the given time. It
// changes nothing in the kernel.
func Probe(ctx context.Context, device string, addrs []netip.Addr, within time.Duration) (map[netip.Addr]net.HardwareAddr, error) {
	ifi, err := nl.InterfaceByName(device)
	if err != nil {
		return nil, fmt.Errorf("lan: interface %q: %w", device, err)
	}
	if len(ifi.HardwareAddr) != 6 {
		return nil, fmt.Errorf("lan: interface %q is not Ethernet", device)
	}
	p := conflictProber{ownMAC: [6]byte(ifi.HardwareAddr), macByAddr: map[netip.Addr]net.HardwareAddr{}}
	// Unrelated traffic would fill the sockets, which are read in turn.
	var about []netip.Prefix
	for _, a := range addrs {
		about = append(about, netip.PrefixFrom(a, a.BitLen()))
	}
	arp, err := openARPSocket(ifi, p.ownMAC, about...)
	if err != nil {
		return nil, fmt.Errorf("lan: %s: %w", device, err)
	}
	defer arp.Close()
	nd, err := openNDSocket(ifi, about...)
	if err != nil {
		return nil, fmt.Errorf("lan: %s: %w", device, err)
	}
	defer nd.Close()
	for range probeRounds {
		for _, a := range addrs {
			if err := p.sendRequest(a, arp, nd); err != nil && !isTemporarySendError(err) {
				return nil, fmt.Errorf("lan: ask on %s: %w", device, err)
			}
		}
		end := time.Now().Add(within / probeRounds)
		for _, from := range []*os.File{arp, nd} {
			if err := p.readAnswers(ctx, from, end); err != nil {
				return nil, fmt.Errorf("lan: hear on %s: %w", device, err)
			}
			// Answers that came meanwhile are already in the next socket's buffer.
			end = time.Now().Add(10 * time.Millisecond)
		}
	}
	return p.macByAddr, ctx.Err()
}

// A conflictProber collects the hosts that answer for an address.
type conflictProber struct {
	ownMAC    [6]byte
	macByAddr map[netip.Addr]net.HardwareAddr
}

func (p *conflictProber) sendRequest(a netip.Addr, arp, nd *os.File) error {
	if a.Is4() {
		q := arpPacket{op: arpOpRequest, senderMAC: p.ownMAC, senderIP: netip.IPv4Unspecified(), targetIP: a}
		_, err := arp.Write(q.appendFrame(nil, broadcastMAC, p.ownMAC))
		return err
	}
	group := sock.SolicitedNodeGroup(a)
	q := ndPacket{icmpType: neighbourSolicitation, src: unspecifiedIPv6, dst: group, target: a}
	// Duplicate address detection sends no link-layer address option.
	frame := q.appendFrame(nil, multicastMAC(group), p.ownMAC)[:ndOptionsOffset]
	frame[19] -= ndFrameLen - ndOptionsOffset
	frame[56], frame[57] = 0, 0
	sum := icmpChecksum(frame)
	frame[56], frame[57] = byte(sum>>8), byte(sum)
	_, err := nd.Write(frame)
	return err
}

// readAnswers records the answers on a socket until the deadline.
func (p *conflictProber) readAnswers(ctx context.Context, socket *os.File, deadline time.Time) error {
	if err := socket.SetReadDeadline(deadline); err != nil {
		return err
	}
	buf := make([]byte, maxFrameLen)
	for ctx.Err() == nil {
		n, err := socket.Read(buf)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			return nil
		case errors.Is(err, unix.ENETDOWN):
			continue
		case err != nil:
			return err
		}
		// Directors of 0.6.0 in mode auto send each other test answers, which do not show that requests are answered.
		if to := [6]byte(buf); isUnicast(to) && to != p.ownMAC {
			continue
		}
		if a, err := parseARP(buf[:n]); err == nil && a.senderIP.IsValid() && !a.senderIP.IsUnspecified() {
			p.recordAnswer(a.senderIP, a.senderMAC)
		}
		if a, err := parseND(buf[:n]); err == nil && a.icmpType == neighbourAdvertisement {
			p.recordAnswer(a.target, a.mac)
		}
	}
	return nil
}

func (p *conflictProber) recordAnswer(a netip.Addr, mac [6]byte) {
	if mac != p.ownMAC && isUnicast(mac) {
		p.macByAddr[a] = bytes.Clone(mac[:])
	}
}
