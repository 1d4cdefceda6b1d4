package prober

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/saru/hostconns"
	"saru/internal/saru/probe"
	"saru/internal/saru/settings"
)

// These describe struct inet_diag_req_v2 and struct inet_diag_msg: see sock_diag(7).
const (
	diagRequestSize, diagRequestStatesOffset = 56, 4
	diagPortOffset, diagAddrOffset           = 4, 8
	// tcpStateListen is TCP_LISTEN in include/net/tcp_states.h.
	tcpStateListen = 10
)

// findListener reports whether a server on this machine listens on one of share.probe_ports, for
// a virtual address. It asks the kernel instead of connecting, so the server notices nothing.
// The state is unknown without probe_ports, and in a kernel without CONFIG_INET_DIAG.
func findListener(s *settings.Share) probe.ListenerState {
	if len(s.ProbePorts) == 0 {
		return probe.ListenerUnknown
	}
	// This spares the usual case a walk through the kernel's table.
	if len(s.VIPs) > 0 && hostconns.HasListener(netip.AddrPortFrom(s.VIPs[0].Addr(), s.ProbePorts[0])) {
		return probe.Listening
	}
	ports, err := listPortsOfVIPs(s)
	if err != nil {
		return probe.ListenerUnknown
	}
	if slices.ContainsFunc(ports, func(port uint16) bool { return slices.Contains(s.ProbePorts, port) }) {
		return probe.Listening
	}
	return probe.NotListening
}

// listPortsOfVIPs returns the TCP ports on which a server listens for a virtual address.
func listPortsOfVIPs(s *settings.Share) (ports []uint16, err error) {
	listeners, err := listTCPListeners()
	for _, l := range listeners {
		isVIP := slices.ContainsFunc(s.VIPs, func(v netip.Prefix) bool { return v.Contains(l.Addr()) })
		if isVIP || l.Addr().IsUnspecified() {
			ports = append(ports, l.Port())
		}
	}
	return ports, err
}

// listTCPListeners returns the addresses of the listening TCP sockets. The kernel keeps those in
// a table of their own, so the cost does not grow with the number of connections.
func listTCPListeners() (all []netip.AddrPort, err error) {
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	for family, addrSize := range map[byte]int{unix.AF_INET: 4, unix.AF_INET6: 16} {
		request := make([]byte, diagRequestSize)
		request[0], request[1] = family, unix.IPPROTO_TCP
		binary.NativeEndian.PutUint32(request[diagRequestStatesOffset:], 1<<tcpStateListen)
		answers, err := conn.Execute(netlink.Message{Header: netlink.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request | netlink.Dump}, Data: request})
		if err != nil {
			return nil, err
		}
		for _, a := range answers {
			if len(a.Data) >= diagAddrOffset+addrSize {
				addr, _ := netip.AddrFromSlice(a.Data[diagAddrOffset:][:addrSize])
				all = append(all, netip.AddrPortFrom(addr.Unmap(), binary.BigEndian.Uint16(a.Data[diagPortOffset:])))
			}
		}
	}
	return all, nil
}
