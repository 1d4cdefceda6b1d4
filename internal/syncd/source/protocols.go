package source

import (
	"strconv"
	"strings"
	"time"

	"saru/conntable"
	"saru/ipvs"
)

// IP protocol numbers.
const (
	TCP  = 6
	UDP  = 17
	SCTP = 132
)

// These are the TCP states IP_VS_TCP_S_... of include/net/ip_vs.h.
const (
	TCPEstablished = 1
	TCPSynSent     = 2
	TCPSynRecv     = 3
	TCPFinWait     = 4
	TCPTimeWait    = 5
	TCPClose       = 6
	TCPLastAck     = 8
	TCPSynAck      = 10
)

// SCTPEstablished is IP_VS_SCTP_S_ESTABLISHED. The states after it are those of a shutdown.
const SCTPEstablished = 8

// CountsAsActive reports whether the kernel counts c among its real server's active
// connections: TCP and SCTP in some of their states, nothing else, and no
// template (net/netfilter/ipvs/ip_vs_proto_tcp.c, tcp_state_active_table,
// ip_vs_proto_sctp.c, set_sctp_state, and ip_vs_ctl.c, __ip_vs_update_dest).
func CountsAsActive(c *conntable.Connection) bool {
	switch {
	case c.Template:
		return false
	case c.Protocol == TCP:
		return isActiveTCPState(c.State)
	}
	return c.Protocol == SCTP && c.State == SCTPEstablished
}

func isActiveTCPState(state uint16) bool {
	return state == TCPEstablished || state == TCPSynSent || state == TCPSynRecv || state == TCPSynAck
}

// tcpTimeouts are the kernel's default timeouts, in seconds by state
// (net/netfilter/ipvs/ip_vs_proto_tcp.c, tcp_timeouts).
var tcpTimeouts = [...]time.Duration{2, 15 * 60, 2 * 60, 60, 2 * 60, 2 * 60, 10, 60, 30, 2 * 60, 2 * 60}

// sctpTimeouts are the kernel's default timeouts, in seconds by state
// (net/netfilter/ipvs/ip_vs_proto_sctp.c, sctp_timeouts).
var sctpTimeouts = [...]time.Duration{2, 60, 60, 60, 60, 60, 60, 60, 15 * 60, 60, 60, 60, 10, 10}

// DefaultTimeout returns the kernel's default timeout for a state.
func DefaultTimeout(protocol uint8, state uint16) time.Duration {
	switch {
	case protocol == TCP && int(state) < len(tcpTimeouts):
		return tcpTimeouts[state] * time.Second
	case protocol == UDP:
		return 5 * time.Minute
	case protocol == SCTP && int(state) < len(sctpTimeouts):
		return sctpTimeouts[state] * time.Second
	}
	return 0
}

// stateTimeout returns the kernel's timeout for a state, or 0 if it is unknown.
func stateTimeout(set ipvs.Timeouts, protocol uint8, state uint16) time.Duration {
	switch {
	case protocol == TCP && state == TCPEstablished:
		return set.TCP
	case protocol == TCP && state == TCPFinWait:
		return set.TCPFin
	case protocol == UDP:
		return set.UDP
	}
	return DefaultTimeout(protocol, state)
}

var protocolNames = map[uint8]string{0: "IP", 6: "TCP", 17: "UDP", 50: "ESP", 51: "AH", 132: "SCTP"}

// ParseProtocol returns the number of the protocol with that name, in either case.
func ParseProtocol(s string) (uint8, bool) {
	for n, name := range protocolNames {
		if strings.EqualFold(name, s) {
			return n, true
		}
	}
	return 0, false
}

// ProtocolName returns ipvsadm's name of a protocol, or else its number.
func ProtocolName(p uint8) string {
	if n, ok := protocolNames[p]; ok {
		return n
	}
	return strconv.Itoa(int(p))
}

var forwardMethodNames = map[uint32]string{
	conntable.FlagFwdMasq: "masq", conntable.FlagFwdLocal: "local", conntable.FlagFwdTunnel: "ipip",
	conntable.FlagFwdGate: "gate", conntable.FlagFwdBypass: "bypass",
}

// ForwardMethodName names the forwarding method in a connection's or real server's flags.
func ForwardMethodName(flags uint32) string { return forwardMethodNames[flags&conntable.FlagFwdMask] }
