package tcpconns

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// These describe struct inet_diag_req_v2 and struct inet_diag_msg: see sock_diag(7).
const (
	diagRequestSize, diagRequestStatesOffset = 56, 4

	diagStateOffset                           = 1
	diagLocalPortOffset, diagRemotePortOffset = 4, 6
	diagLocalAddrOffset, diagRemoteAddrOffset = 8, 24
	diagReceiveQueueOffset                    = 56
	diagUIDOffset                             = 64
	diagInodeOffset, diagMessageSize          = 68, 72
)

// liveSocketStates are all states of TCP but TIME_WAIT, CLOSE and LISTEN. The constants for BPF
// equal those of include/net/tcp_states.h.
const liveSocketStates = 1<<unix.BPF_TCP_ESTABLISHED | 1<<unix.BPF_TCP_SYN_SENT | 1<<unix.BPF_TCP_SYN_RECV | 1<<unix.BPF_TCP_FIN_WAIT1 |
	1<<unix.BPF_TCP_FIN_WAIT2 | 1<<unix.BPF_TCP_CLOSE_WAIT | 1<<unix.BPF_TCP_LAST_ACK | 1<<unix.BPF_TCP_CLOSING

// Visit calls visit for each connection, with the other host's end and the address that this
// host is called at. The kernel may miss or repeat a connection while others come and go.
func Visit(visit func(client, service netip.AddrPort)) error {
	return visitInStates(liveSocketStates, visit)
}

// VisitEstablished is like Visit, but leaves out half-open sockets, which probes and scanners cause.
func VisitEstablished(visit func(client, service netip.AddrPort)) error {
	return visitInStates(1<<unix.BPF_TCP_ESTABLISHED, visit)
}

// diagCgroupID is INET_DIAG_CGROUP_ID of linux/inet_diag.h.
const diagCgroupID = 21

// An Owner tells the sockets of one program from those of others.
type Owner struct {
	uid uint32
	// cgroupID is 0 before Linux 5.8.
	cgroupID uint64
}

func readOwner(m []byte) Owner {
	owner := Owner{uid: binary.NativeEndian.Uint32(m[diagUIDOffset:])}
	if id := nl.FindAttr(m[diagMessageSize:], diagCgroupID); len(id) == 8 {
		owner.cgroupID = binary.NativeEndian.Uint64(id)
	}
	return owner
}

// HasConnectionTo reports whether a socket of an owner is connected to a port of another host.
func HasConnectionTo(port uint16, of Owner) (found bool, _ error) {
	own, err := listOwnAddrs()
	if err != nil {
		return false, fmt.Errorf("list the addresses: %w", err)
	}
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		err := visitSockets(family, 1<<unix.BPF_TCP_ESTABLISHED, func(remote, _ netip.AddrPort, owner Owner) {
			found = found || remote.Port() == port && owner == of && !own[remote.Addr()]
		})
		if err != nil {
			return false, fmt.Errorf("list the sockets: %w", err)
		}
	}
	return found, nil
}

func visitInStates(socketStates uint32, visit func(client, service netip.AddrPort)) error {
	own, err := listOwnAddrs()
	if err != nil {
		return fmt.Errorf("list the addresses: %w", err)
	}
	visitRemote := func(client, service netip.AddrPort) {
		if !own[client.Addr()] {
			visit(client, service)
		}
	}
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		if err := visitSockets(family, socketStates, func(client, service netip.AddrPort, _ Owner) { visitRemote(client, service) }); err != nil {
			return fmt.Errorf("list the sockets: %w", err)
		}
	}
	if err := visitTranslated(visitRemote); err != nil {
		return fmt.Errorf("list the tracked connections: %w", err)
	}
	return nil
}

func listOwnAddrs() (map[netip.Addr]bool, error) {
	addrs, err := net.InterfaceAddrs()
	own := map[netip.Addr]bool{}
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			own[p.Addr()] = true
		}
	}
	return own, err
}

func visitSockets(family byte, states uint32, visit func(remote, local netip.AddrPort, owner Owner)) error {
	request := make([]byte, diagRequestSize)
	request[0], request[1] = family, unix.IPPROTO_TCP
	binary.NativeEndian.PutUint32(request[diagRequestStatesOffset:], states)
	addrSize := net.IPv4len
	if family == unix.AF_INET6 {
		addrSize = net.IPv6len
	}
	return nl.Dump(unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY, request, func(m []byte) {
		if len(m) < diagMessageSize {
			return
		}
		// Such a socket has delivered all its data, and no program is left to read any.
		if m[diagStateOffset] == unix.BPF_TCP_FIN_WAIT2 && binary.NativeEndian.Uint32(m[diagInodeOffset:]) == 0 {
			return
		}
		visit(
			toAddrPort(m[diagRemoteAddrOffset:][:addrSize], binary.BigEndian.Uint16(m[diagRemotePortOffset:])),
			toAddrPort(m[diagLocalAddrOffset:][:addrSize], binary.BigEndian.Uint16(m[diagLocalPortOffset:])),
			readOwner(m),
		)
	})
}

// toAddrPort unmaps the address, since a socket of IPv6 also serves IPv4.
func toAddrPort(addr []byte, port uint16) netip.AddrPort {
	a, _ := netip.AddrFromSlice(addr)
	return netip.AddrPortFrom(a.Unmap(), port)
}
