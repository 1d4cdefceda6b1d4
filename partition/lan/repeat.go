package lan

import (
	"cmp"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/claimfilter"
	"saru/internal/kernel/sock"
)

// A requestRepeater lets a director resolve its neighbours where it has only a virtual address.
// The claim filter makes the kernel ask from 0.0.0.0 there, which some routers ignore, or from an
// IPv6 address that gets no answer. The director that answers for the virtual addresses asks again
// from one of them, and the kernel learns from the reply. The share's filter keeps IPv6 neighbour
// messages to a virtual address from the kernel, so the repeater passes those replies on.
type requestRepeater struct {
	lan *LAN
	// socket receives the kernel's requests. It must be bound to all protocols for that, which
	// slows every packet on the interface a little. So it is bound only while there are senders.
	socket *os.File
	// senders are the virtual addresses that the kernel may want to ask from, and for which the
	// interface has no own address instead.
	senders atomic.Pointer[[]netip.Addr]
	// solicitedAt has the IPv6 neighbours whose advertisement is awaited. Only repeat uses it.
	solicitedAt map[netip.Addr]time.Time
}

const (
	// maxSolicited bounds solicitedAt. It is the default size of the kernel's neighbour table.
	maxSolicited = 1024
	// advertisementTimeout is how long the kernel tries to resolve a neighbour by default.
	advertisementTimeout = 3 * time.Second
)

// repeaterFilter accepts the ARP requests from 0.0.0.0 and the solicitations that leave the
// interface, and the advertisements that arrive for its own MAC.
func repeaterFilter() []bpf.Instruction {
	accept, reject := bpf.RetConstant{Val: maxFrameLen}, bpf.RetConstant{Val: 0}
	acceptOnly := func(icmpType uint32) []bpf.Instruction {
		return []bpf.Instruction{
			bpf.LoadAbsolute{Off: 12, Size: 2},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.ETH_P_IPV6, SkipTrue: 5},
			bpf.LoadAbsolute{Off: 20, Size: 1},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_ICMPV6, SkipTrue: 3},
			bpf.LoadAbsolute{Off: ndHeaderOffset, Size: 1},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: icmpType, SkipTrue: 1},
			accept, reject,
		}
	}
	incoming := acceptOnly(neighbourAdvertisement)
	return slices.Concat([]bpf.Instruction{
		// A VLAN on top of the interface is another LAN.
		bpf.LoadExtension{Num: bpf.ExtVLANTagPresent},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: 0, SkipTrue: 1},
		reject,
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.PACKET_HOST, SkipTrue: uint8(len(incoming))},
	}, incoming, []bpf.Instruction{
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.PACKET_OUTGOING, SkipTrue: 1},
		reject,
		bpf.LoadAbsolute{Off: 12, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.ETH_P_ARP, SkipTrue: 4},
		bpf.LoadAbsolute{Off: 28, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: 0, SkipTrue: 1},
		accept, reject,
	}, acceptOnly(neighbourSolicitation))
}

func openRequestRepeater(l *LAN) (*requestRepeater, error) {
	socket, err := sock.PacketSocket{Filter: repeaterFilter()}.OpenFile("requests " + l.cfg.Interface)
	if err != nil {
		return nil, err
	}
	r := &requestRepeater{lan: l, socket: socket, solicitedAt: map[netip.Addr]time.Time{}}
	r.senders.Store(new([]netip.Addr))
	return r, nil
}

// follow chooses the senders. ownSubnets are those in which the interface has an own address.
func (r *requestRepeater) follow(vips, ownSubnets []netip.Prefix) error {
	cfg := &r.lan.cfg
	var senders []netip.Addr
	for _, v := range vips {
		// The kernel asks from an IPv6 address only if it is on the interface. From an IPv4 address
		// on lo it asks only if the interface has none at all.
		onInterface := cfg.CallerMakesVIPsLocal
		hasStandIn := slices.ContainsFunc(ownSubnets, func(own netip.Prefix) bool {
			return isIPv4(own) == isIPv4(v) && (!onInterface || !isIPv4(v) || own.Overlaps(v))
		})
		mayBeSender := v.IsSingleIP() && (onInterface || isIPv4(v))
		if cfg.Own && mayBeSender && !hasStandIn {
			senders = append(senders, v.Addr())
		}
	}
	if (len(senders) > 0) != (len(*r.senders.Load()) > 0) {
		if err := r.bind(len(senders) > 0); err != nil && !isTemporarySendError(err) {
			return err
		}
	}
	r.senders.Store(&senders)
	return nil
}

// bind starts or ends the reception. A socket cannot be unbound, but one that is bound to a single
// protocol gets no outgoing frames.
func (r *requestRepeater) bind(receives bool) error {
	var protocol uint16 = unix.ETH_P_ARP
	if receives {
		protocol = unix.ETH_P_ALL
	}
	raw, err := r.socket.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) {
		err = unix.Bind(int(fd), &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(protocol), Ifindex: r.lan.ifindex})
	})
	return cmp.Or(closed, err)
}

// repeat sends a request of the kernel again, from a virtual address, or passes its reply on.
func (r *requestRepeater) repeat(frame []byte) error {
	l, own := r.lan, r.lan.ownMAC()
	if p, err := parseARP(frame); err == nil && p.op == arpOpRequest && p.senderMAC == own {
		p.senderIP = r.chooseSender(p.targetIP)
		if p.senderIP.IsValid() {
			return l.send(l.arpSocket, p.appendFrame, [6]byte(frame))
		}
	} else if p, err := parseND(frame); err == nil && p.icmpType == neighbourAdvertisement {
		r.recordNeighbour(&p, [6]byte(frame[6:]))
	} else if err == nil && p.src == claimfilter.StandInSource(own) {
		p.src = r.chooseSender(p.target)
		if p.src.IsValid() {
			if len(r.solicitedAt) == maxSolicited {
				clear(r.solicitedAt)
			}
			p.mac, r.solicitedAt[p.target] = own, time.Now()
			return l.send(l.arpSocket, p.appendFrame, [6]byte(frame))
		}
	}
	return nil
}

// recordNeighbour enters the answer to a repeated solicitation into the kernel's table. It ignores
// all other advertisements, which could otherwise replace a static entry.
func (r *requestRepeater) recordNeighbour(p *ndPacket, frameSource [6]byte) {
	at, isAwaited := r.solicitedAt[p.target]
	// The answer to a unicast solicitation need not name the MAC.
	mac := cmp.Or(p.mac, frameSource)
	if !isAwaited || time.Since(at) > advertisementTimeout || p.flags&ndFlagSolicited == 0 || mac[0]&1 != 0 || !r.lan.isVIP(p.dst) {
		return
	}
	delete(r.solicitedAt, p.target)
	entry := &netlink.Neigh{LinkIndex: r.lan.ifindex, Family: unix.AF_INET6, State: unix.NUD_REACHABLE, IP: p.target.AsSlice(), HardwareAddr: mac[:]}
	if p.flags&ndFlagRouter != 0 {
		entry.Flags = unix.NTF_ROUTER
	}
	// A failure counts as a lost frame: the kernel asks again.
	_ = r.lan.netlinkHandle.NeighSet(entry)
}

// chooseSender returns the virtual address that is nearest to target, or the zero Addr if the
// request must not be repeated. The kernel would ignore a reply to a shared MAC.
func (r *requestRepeater) chooseSender(target netip.Addr) (best netip.Addr) {
	l := r.lan
	if target.IsUnspecified() || l.isVIP(target) || l.vipMAC() != l.ownMAC() {
		return best
	}
	commonBits := -1
	for _, a := range *r.senders.Load() {
		for commonBits < a.BitLen() && netip.PrefixFrom(a, commonBits+1).Contains(target) {
			best, commonBits = a, commonBits+1
		}
	}
	unspecified := netip.PrefixFrom(target, 0).Masked().Addr()
	if !best.IsValid() || !l.answersFor(best, unspecified, [6]byte{}) {
		return netip.Addr{}
	}
	return best
}
