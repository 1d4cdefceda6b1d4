package tcpconns

import (
	"encoding/binary"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/saru/settings"
)

// diagV6Only is INET_DIAG_SKV6ONLY of linux/inet_diag.h.
const diagV6Only = 11

// A Listener is the socket of a named service.
type Listener struct {
	// Addr is a virtual address at which the socket serves. It is invalid if there is no socket.
	Addr netip.Addr
	// HasBacklog means that connections wait for the server to accept them.
	HasBacklog bool
	// Inode tells the socket from those that listened before it.
	Inode uint32
	Owner Owner
}

// FindListener returns the socket that serves v at one of vips. It asks the kernel instead of
// connecting, so the server notices nothing. It needs CONFIG_INET_DIAG, and CONFIG_INET_UDP_DIAG for UDP.
func FindListener(v settings.Service, vips []netip.Prefix) (found Listener, _ error) {
	if v.Addr.IsValid() {
		vips = []netip.Prefix{netip.PrefixFrom(v.Addr, v.Addr.BitLen())}
	}
	if len(vips) > 0 && !v.IsUDP {
		if l := lookUpListener(netip.AddrPortFrom(vips[0].Addr(), v.Port)); l.Addr.IsValid() {
			return l, nil
		}
	}
	request := make([]byte, diagRequestSize)
	request[1] = unix.IPPROTO_TCP
	binary.NativeEndian.PutUint32(request[diagRequestStatesOffset:], 1<<unix.BPF_TCP_LISTEN)
	binary.BigEndian.PutUint16(request[diagRequestIDOffset:], v.Port)
	if v.IsUDP {
		// A socket of UDP that is not connected has this state.
		request[1] = unix.IPPROTO_UDP
		binary.NativeEndian.PutUint32(request[diagRequestStatesOffset:], 1<<unix.BPF_TCP_CLOSE)
	}
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		request[0] = family
		err := nl.Dump(unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY, request, func(m []byte) {
			if len(m) < diagMessageSize || binary.BigEndian.Uint16(m[diagLocalPortOffset:]) != v.Port {
				return
			}
			if addr := findServedAddr(m, vips); addr.IsValid() {
				found = Listener{Addr: addr, HasBacklog: !v.IsUDP && hasBacklog(m), Inode: readInode(m), Owner: readOwner(m)}
			}
		})
		if err != nil {
			return Listener{}, fmt.Errorf("list the sockets: %w", err)
		}
	}
	return found, nil
}

// findServedAddr returns an address in vips at which the socket of a message serves, or the zero address.
func findServedAddr(m []byte, vips []netip.Prefix) netip.Addr {
	size := net.IPv6len
	if m[0] == unix.AF_INET {
		size = net.IPv4len
	}
	local := toAddrPort(m[diagLocalAddrOffset:][:size], 0).Addr()
	isDualStack := local.Is6() && nl.FindAttr(m[diagMessageSize:], diagV6Only).Uint8() == 0
	if slices.ContainsFunc(vips, func(vip netip.Prefix) bool { return vip.Contains(local) }) {
		return local
	}
	for _, vip := range vips {
		hasFamily := isDualStack || local.Is4() == vip.Addr().Is4()
		if local.IsUnspecified() && hasFamily {
			return vip.Addr()
		}
	}
	return netip.Addr{}
}

func hasBacklog(m []byte) bool { return binary.NativeEndian.Uint32(m[diagReceiveQueueOffset:]) > 0 }

func readInode(m []byte) uint32 { return binary.NativeEndian.Uint32(m[diagInodeOffset:]) }

// lookUpListener spares the usual case a walk through the kernel's table. It finds nothing after an
// error, and no socket that is bound to an interface.
func lookUpListener(at netip.AddrPort) (none Listener) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return none
	}
	defer unix.Close(fd)
	var lookup [diagRequestSize]byte
	lookup[0], lookup[1] = byte(nl.FamilyOf(at.Addr())), unix.IPPROTO_TCP
	id := lookup[diagRequestIDOffset:]
	binary.BigEndian.PutUint16(id, at.Port())
	copy(id[diagLocalAddrOffset-diagLocalPortOffset:], at.Addr().AsSlice())
	// The identifier ends in a cookie, and INET_DIAG_NOCOOKIE matches any socket.
	binary.NativeEndian.PutUint64(id[diagIDSize-8:], math.MaxUint64)
	request, start := nl.BeginMessage(nil, nl.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST})
	if _, err := unix.Write(fd, nl.EndMessage(append(request, lookup[:]...), start)); err != nil {
		return none
	}
	// The kernel has answered by the time that the write returns.
	var answer [1024]byte
	n, err := unix.Read(fd, answer[:])
	if err != nil {
		return none
	}
	h, m, _, ok := nl.CutMessage(answer[:n])
	isSocket := ok && h.Type == unix.SOCK_DIAG_BY_FAMILY && len(m) >= diagMessageSize
	if !isSocket || m[diagStateOffset] != unix.BPF_TCP_LISTEN {
		return none
	}
	return Listener{Addr: at.Addr(), HasBacklog: hasBacklog(m), Inode: readInode(m), Owner: readOwner(m)}
}
