package tcpconns

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// These describe struct inet_diag_sockid, and its place in a request.
const diagRequestIDOffset, diagIDSize = 8, 48

// MaxWatchedPeers bounds the work of a PortWatcher.
const MaxWatchedPeers = 32

// A PortWatcher follows this machine's TCP connections to a port, its own or another host's.
type PortWatcher struct {
	Port uint16
	// lookups ask for the connections that Search has found.
	lookups [][]byte
}

// AreStillConnected reports whether Search has found connections, and all are established. Unlike
// Search, it does not make the kernel walk its table.
func (w *PortWatcher) AreStillConnected() bool {
	established := 0
	for _, lookup := range w.lookups {
		// The kernel answers with an error if the socket is gone.
		_ = nl.Query(unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY, unix.NLM_F_ACK, lookup, func(m []byte) {
			if len(m) >= diagMessageSize && m[diagStateOffset] == unix.BPF_TCP_ESTABLISHED {
				established++
			}
		})
	}
	return established > 0 && established == len(w.lookups)
}

// Search returns the hosts with an established connection, up to MaxWatchedPeers, and looks for a listener.
func (w *PortWatcher) Search() (peers []netip.Addr, isListening bool, err error) {
	w.lookups = nil
	isListenedOn, err := listListeningPorts()
	if err != nil {
		return nil, false, err
	}
	for family, addrSize := range map[byte]int{unix.AF_INET: net.IPv4len, unix.AF_INET6: net.IPv6len} {
		for _, portOffset := range []int{diagLocalPortOffset, diagRemotePortOffset} {
			request := make([]byte, diagRequestSize)
			request[0], request[1] = family, unix.IPPROTO_TCP
			binary.NativeEndian.PutUint32(request[diagRequestStatesOffset:], 1<<unix.BPF_TCP_ESTABLISHED)
			binary.BigEndian.PutUint16(request[diagRequestIDOffset+portOffset-diagLocalPortOffset:], w.Port)
			err := nl.Dump(unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY, request, func(m []byte) {
				if len(m) < diagMessageSize || len(peers) == MaxWatchedPeers {
					return
				}
				remote := toAddrPort(m[diagRemoteAddrOffset:][:addrSize], binary.BigEndian.Uint16(m[diagRemotePortOffset:]))
				if isConnectionOfPort(w.Port, binary.BigEndian.Uint16(m[diagLocalPortOffset:]), remote.Port(), isListenedOn) && !slices.Contains(peers, remote.Addr()) {
					lookup := bytes.Clone(request)
					copy(lookup[diagRequestIDOffset:], m[diagLocalPortOffset:][:diagIDSize])
					w.lookups = append(w.lookups, lookup)
					peers = append(peers, remote.Addr())
				}
			})
			if err != nil {
				return nil, false, fmt.Errorf("list the sockets: %w", err)
			}
		}
	}
	return peers, isListenedOn[w.Port], nil
}

// isConnectionOfPort reports whether a connection leads to port, on this machine or on another. The
// remote port of a connection that this machine has accepted proves nothing, since a client chose it.
func isConnectionOfPort(port, local, remote uint16, isListenedOn map[uint16]bool) bool {
	return local == port || remote == port && !isListenedOn[local]
}

// VisitListeners calls visit with the address of each listening socket. It is unspecified for one
// that listens at all addresses.
func VisitListeners(visit func(local netip.AddrPort)) error {
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		if err := visitSockets(family, 1<<unix.BPF_TCP_LISTEN, func(_, local netip.AddrPort, _ Owner) { visit(local) }); err != nil {
			return fmt.Errorf("list the sockets: %w", err)
		}
	}
	return nil
}

func listListeningPorts() (map[uint16]bool, error) {
	ports := map[uint16]bool{}
	err := VisitListeners(func(local netip.AddrPort) { ports[local.Port()] = true })
	return ports, err
}

// ListPeers returns the hosts with which this machine has a TCP connection to a port of either, and
// those to whose port it is connecting.
func ListPeers(port uint16) (peers []netip.Addr, _ error) {
	isListenedOn, err := listListeningPorts()
	if err != nil {
		return nil, err
	}
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		err := visitSockets(family, 1<<unix.BPF_TCP_ESTABLISHED|1<<unix.BPF_TCP_SYN_SENT, func(remote, local netip.AddrPort, _ Owner) {
			if isConnectionOfPort(port, local.Port(), remote.Port(), isListenedOn) {
				peers = append(peers, remote.Addr())
			}
		})
		if err != nil {
			return nil, fmt.Errorf("list the sockets: %w", err)
		}
	}
	return peers, nil
}
