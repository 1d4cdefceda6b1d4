package health

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// A Config lists the virtual services and the checks of their real servers.
type Config struct {
	// Services have distinct IDs.
	Services []Service
	// Probes lists each TargetCheck once, however many servers depend on it.
	Probes []*TargetCheck

	// Template is the configuration before DNS names were resolved, or nil if no servers come
	// from DNS. It has a placeholder for the servers of each name, so it stays the same when
	// DNS answers change. Directors compare Template to see whether they are configured alike.
	Template *Config `json:",omitzero"`
}

// A ServiceID is the key of a virtual service in IPVS: an address or a firewall mark.
type ServiceID struct {
	// Protocol is "tcp", "udp" or "sctp". It is empty if Mark is set.
	Protocol string
	// Addr is invalid if Mark is set. Port 0 stands for all ports.
	Addr netip.AddrPort
	// Mark is the firewall mark, or 0 for a service with an address.
	Mark uint32
	IPv6 bool
}

// String returns the ID as "ipvsadm -L -n" prints it.
func (id ServiceID) String() string {
	switch {
	case id.Mark == 0:
		return fmt.Sprintf("%-4s %v", strings.ToUpper(id.Protocol), id.Addr)
	case id.IPv6:
		return fmt.Sprintf("FWM  %d IPv6", id.Mark)
	}
	return fmt.Sprintf("FWM  %d", id.Mark)
}

// Label returns the ID for sentences and commands: "tcp 10.0.0.1:80", "fwm 5" or "fwm6 5".
func (id ServiceID) Label() string {
	switch {
	case id.Mark == 0:
		return id.Protocol + " " + id.Addr.String()
	case id.IPv6:
		return fmt.Sprint("fwm6 ", id.Mark)
	}
	return fmt.Sprint("fwm ", id.Mark)
}

// A Virtual is a virtual service as the kernel holds it.
type Virtual struct {
	ID ServiceID
	// Scheduler is the name of the IPVS scheduler, such as "wrr".
	Scheduler string
	Flags     SchedulerFlags
	// OnePacket makes IPVS schedule each UDP datagram by itself.
	OnePacket bool
	// Persistent is the persistence timeout in whole seconds, or 0 without persistence.
	Persistent time.Duration
	// Netmask groups the clients of a persistent service: those whose masked addresses are
	// equal go to the same real server. If it is invalid, each client is a group of its own.
	Netmask netip.Addr
	// Engine is the name of the persistence engine, or empty.
	Engine string
}

// Proportional reports whether the scheduler divides new connections in proportion
// to the weights. Other schedulers ignore weights (rr, lc), read them as ranks or
// limits (fo, ovf, lblc), or hash clients to servers (sh, dh, mh).
func (v *Virtual) Proportional() bool {
	return slices.Contains([]string{"wrr", "wlc", "sed", "nq", "twos"}, v.Scheduler)
}

// RefusesAtWeightZero reports whether the scheduler goes on hashing clients to a real server
// of weight 0. IPVS then refuses those clients instead of choosing another server.
func (v *Virtual) RefusesAtWeightZero() bool {
	return v.Scheduler == "dh" || (v.Scheduler == "sh" || v.Scheduler == "mh") && v.Flags&Flag1 == 0
}

// SchedulerFlags is a set of the flags of "ipvsadm -b".
type SchedulerFlags uint8

// These are the scheduler flags that ipvsadm calls flag-1, flag-2 and flag-3. Each scheduler
// defines their meaning.
const (
	Flag1 SchedulerFlags = 1 << iota // sh-fallback, mh-fallback
	Flag2                            // sh-port, mh-port
	Flag3
)

// A Forward is the method by which IPVS forwards packets to a real server.
type Forward uint8

// The forwarding methods.
const (
	DirectRouting Forward = iota
	NAT
	Tunneling
)

// String returns the method as ipvsadm prints it.
func (f Forward) String() string { return [...]string{"Route", "Masq", "Tunnel"}[f] }

// A Tunnel is the encapsulation that Tunneling uses. The zero value is IP in IP.
type Tunnel struct {
	// Type is empty, "gue" or "gre".
	Type string
	// Port is the UDP port of GUE.
	Port uint16
	// Checksum is empty, "csum" or, with GUE, "remcsum".
	Checksum string
}

// A Real is a real server as the kernel holds it.
type Real struct {
	Addr    netip.AddrPort
	Forward Forward
	Tunnel  Tunnel
	Weight  uint32
	// Upper and Lower are IPVS's connection thresholds, or 0 for none.
	Upper, Lower uint32
}

// A Server is a configured real server.
type Server struct {
	Real
	// Probes are the server's checks, which must all pass. A server without checks is up.
	Probes []*TargetCheck
	// Quiesce keeps a failed server in the table with weight 0, provided that weight 0 keeps
	// new clients away.
	Quiesce bool

	// Tier is above 0 for a backup, which gets clients only while the servers of all lower
	// tiers do not reach the quorum. It comes from the priority of an SRV record.
	Tier uint16 `json:",omitzero"`
}

// A Service is a configured virtual service.
type Service struct {
	Virtual
	// Name is a label for people. It may be empty.
	Name string
	// Servers is sorted by address, and has each address once.
	Servers []Server
	// Fallback is the server that gets the clients while too few of Servers are up to reach
	// the quorum; keepalived calls it the sorry server. It may be nil, or one of Servers.
	Fallback *Real

	// FailOpen keeps the servers in use when all of them fail and there is no fallback. The
	// cause is then often a broken check, or something that all servers depend on.
	FailOpen bool

	// The service gains its quorum when the configured weights of its usable servers
	// sum to Quorum+Hysteresis. It loses it below Quorum-Hysteresis, and at 0.
	Quorum, Hysteresis uint32

	// SlowStart is the time in which a returning server climbs to its full weight.
	SlowStart time.Duration
	// IsSchedulerForSlowStart is true if the file names no scheduler, and SlowStart has chosen it.
	IsSchedulerForSlowStart bool `json:",omitzero"`
	// ByLoad scales each server's weight by the load that the server reports (Load.Percent).
	ByLoad bool

	// HasOnePrimary is true if the checks normally pass on exactly one server. Only the server in
	// State.Primaries then gets clients. It excludes FailOpen and Hysteresis.
	HasOnePrimary bool `json:",omitzero"`
	// EndsConnections ends the open connections of a server that fails, and those of the fallback
	// when it is no longer needed.
	EndsConnections bool `json:",omitzero"`
}

// Scale returns the factor by which configured weights are multiplied in IPVS. It is 100 if
// load or slow start can reduce the weights, because the kernel cannot express 75 % of weight
// 1. Otherwise it is 1.
func (s *Service) Scale() uint32 {
	if s.ByLoad || s.SlowStart > 0 {
		return fullWeightPercent
	}
	return 1
}
