package tcpconns

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// These describe struct inet_diag_sockid, and its place in a request.
const diagRequestIDOffset, diagIDSize = 8, 48

// A PortWatcher follows whether this machine has a TCP connection to a port, its own or another
// host's.
type PortWatcher struct {
	Port uint16
	// lookup asks for the connection that Search has found, or is nil.
	lookup []byte
}

// IsStillConnected reports whether the connection that Search has found is established. Unlike
// Search, it does not make the kernel walk its table.
func (w *PortWatcher) IsStillConnected() (isConnected bool) {
	if w.lookup == nil {
		return false
	}
	// The kernel answers with an error if the socket is gone.
	_ = query(unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY, unix.NLM_F_ACK, w.lookup, func(m []byte) {
		isConnected = len(m) >= diagMessageSize && m[diagStateOffset] == unix.BPF_TCP_ESTABLISHED
	})
	return isConnected
}

// Search looks for an established connection, and for a listener.
func (w *PortWatcher) Search() (isConnected, isListening bool, err error) {
	w.lookup = nil
	isListenedOn, err := listListeningPorts()
	if err != nil {
		return false, false, err
	}
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		for _, portOffset := range []int{diagLocalPortOffset, diagRemotePortOffset} {
			request := make([]byte, diagRequestSize)
			request[0], request[1] = family, unix.IPPROTO_TCP
			binary.NativeEndian.PutUint32(request[diagRequestStatesOffset:], 1<<unix.BPF_TCP_ESTABLISHED)
			binary.BigEndian.PutUint16(request[diagRequestIDOffset+portOffset-diagLocalPortOffset:], w.Port)
			err := dump(unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY, request, func(m []byte) {
				if len(m) < diagMessageSize {
					return
				}
				local, remote := binary.BigEndian.Uint16(m[diagLocalPortOffset:]), binary.BigEndian.Uint16(m[diagRemotePortOffset:])
				if isConnectionOfPort(w.Port, local, remote, isListenedOn) {
					w.lookup = bytes.Clone(request)
					copy(w.lookup[diagRequestIDOffset:], m[diagLocalPortOffset:][:diagIDSize])
				}
			})
			if err != nil {
				return false, false, fmt.Errorf("list the sockets: %w", err)
			}
		}
	}
	return w.lookup != nil, isListenedOn[w.Port], nil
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
		if err := visitSockets(family, 1<<unix.BPF_TCP_LISTEN, func(_, local netip.AddrPort) { visit(local) }); err != nil {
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
		err := visitSockets(family, 1<<unix.BPF_TCP_ESTABLISHED|1<<unix.BPF_TCP_SYN_SENT, func(remote, local netip.AddrPort) {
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
