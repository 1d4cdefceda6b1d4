package lan

import (
	"cmp"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/claimfilter"
	"saru/internal/sock"
)

// A requestRepeater lets a director resolve its neighbours where it has only a virtual address.
// The claim filter makes the kernel ask from 0.0.0.0 there, which some routers ignore, or from an
// IPv6 address that gets no answer. The director that answers for the virtual addresses asks again
// from one of them, and the kernel learns from the reply.
type requestRepeater struct {
	lan *LAN
	// socket receives the kernel's requests. It must be bound to all protocols for that, which
	// slows every packet on the interface a little. So it is bound only while there are senders.
	socket *os.File
	// senders are the virtual addresses that the kernel may want to ask from, and for which the
	// interface has no own address instead.
	senders atomic.Pointer[[]netip.Addr]
}

func openRequestRepeater(l *LAN) (*requestRepeater, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	err = sock.AttachFilter(fd,
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.PACKET_OUTGOING, SkipTrue: 12},
		// A VLAN on top of the interface is another LAN.
		bpf.LoadExtension{Num: bpf.ExtVLANTagPresent},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: 0, SkipTrue: 10},
		bpf.LoadAbsolute{Off: 12, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.ETH_P_ARP, SkipTrue: 2},
		bpf.LoadAbsolute{Off: 28, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: 0, SkipTrue: 5, SkipFalse: 6},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.ETH_P_IPV6, SkipTrue: 5},
		bpf.LoadAbsolute{Off: 20, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_ICMPV6, SkipTrue: 3},
		bpf.LoadAbsolute{Off: ndHeaderOffset, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: neighbourSolicitation, SkipTrue: 1},
		bpf.RetConstant{Val: maxFrameLen},
		bpf.RetConstant{Val: 0})
	if err != nil {
		unix.Close(fd)
		return nil, err
	}
	r := &requestRepeater{lan: l, socket: os.NewFile(uintptr(fd), "requests "+l.cfg.Interface)}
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
		if cfg.Own && v.IsSingleIP() && !hasStandIn && (onInterface || isIPv4(v)) {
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

// repeat sends a request of the kernel again, from a virtual address.
func (r *requestRepeater) repeat(frame []byte) error {
	l, own := r.lan, [6]byte(r.lan.ownMAC)
	if p, err := parseARP(frame); err == nil && p.op == arpOpRequest && p.senderMAC == own {
		if p.senderIP = r.chooseSender(p.targetIP); p.senderIP.IsValid() {
			return l.send(l.arpSocket, p.appendFrame, [6]byte(frame))
		}
	} else if p, err := parseND(frame); err == nil && p.src == claimfilter.StandInSource(own) {
		if p.src = r.chooseSender(p.target); p.src.IsValid() {
			p.mac = own
			return l.send(l.arpSocket, p.appendFrame, [6]byte(frame))
		}
	}
	return nil
}

// chooseSender returns the virtual address that is nearest to target, or the zero Addr if the
// request must not be repeated. The kernel would ignore a reply to a shared MAC.
func (r *requestRepeater) chooseSender(target netip.Addr) (best netip.Addr) {
	l := r.lan
	if target.IsUnspecified() || l.isVIP(target) || l.advertisedMAC() != [6]byte(l.ownMAC) {
		return best
	}
	commonBits := -1
	for _, a := range *r.senders.Load() {
		for commonBits < a.BitLen() && netip.PrefixFrom(a, commonBits+1).Contains(target) {
			best, commonBits = a, commonBits+1
		}
	}
	unspecified := netip.PrefixFrom(target, 0).Masked().Addr()
	if !best.IsValid() || l.cfg.Answer == nil || !l.cfg.Answer(unspecified) {
		return netip.Addr{}
	}
	return best
}
