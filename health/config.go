package health

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// A Config lists the virtual services and the probes of their real servers.
type Config struct {
	Services []Service // with distinct IDs
	Probes   []*Probe  // each once, however many servers depend on it

	// Template is set if some servers come from DNS. It has a placeholder for the servers
	// of each name, so it stays the same when they change. Directors compare Template.
	Template *Config `json:",omitzero"`
}

// A ServiceID is the key of a virtual service in IPVS: an address or a firewall mark.
type ServiceID struct {
	Protocol string         // "tcp", "udp" or "sctp"; empty with Mark
	Addr     netip.AddrPort // invalid with Mark; port 0 stands for all ports
	Mark     uint32
	IPv6     bool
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
	ID         ServiceID
	Scheduler  string
	Flags      SchedulerFlags
	OnePacket  bool          // schedule each UDP datagram by itself
	Persistent time.Duration // whole seconds; 0 without persistence
	Netmask    netip.Addr    // clients equal under it share a template; invalid: none do
	Engine     string        // the persistence engine, or empty
}

// Proportional reports whether the scheduler divides new connections in proportion
// to the weights. Other schedulers ignore weights (rr, lc), read them as ranks or
// limits (fo, ovf, lblc), or hash clients to servers (sh, dh, mh).
func (v *Virtual) Proportional() bool {
	return slices.Contains([]string{"wrr", "wlc", "sed", "nq", "twos"}, v.Scheduler)
}

// RefusesAtWeightZero reports whether a server of weight 0 keeps the clients that the
// scheduler hashes to it. IPVS then refuses them.
func (v *Virtual) RefusesAtWeightZero() bool {
	return v.Scheduler == "dh" || (v.Scheduler == "sh" || v.Scheduler == "mh") && v.Flags&Flag1 == 0
}

// SchedulerFlags is a set of the flags of "ipvsadm -b".
type SchedulerFlags uint8

// The scheduler flags.
const (
	Flag1 SchedulerFlags = 1 << iota // sh-fallback, mh-fallback
	Flag2                            // sh-port, mh-port
	Flag3
)

// A Forward is a forwarding method.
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
	Type     string // empty, "gue" or "gre"
	Port     uint16 // of GUE
	Checksum string // empty, "csum" or, with GUE, "remcsum"
}

// A Real is a real server as the kernel holds it.
type Real struct {
	Addr         netip.AddrPort
	Forward      Forward
	Tunnel       Tunnel
	Weight       uint32
	Upper, Lower uint32 // connection thresholds; 0 for none
}

// A Server is a configured real server.
type Server struct {
	Real
	Probes  []*Probe // all must pass; a server without probes is up
	Quiesce bool     // after a failure it stays with weight 0, if that keeps clients away

	// Tier is above 0 for a backup, which gets clients only while the servers of all lower
	// tiers do not reach the quorum. It comes from the priority of an SRV record.
	Tier uint16 `json:",omitzero"`
}

// A Service is a configured virtual service.
type Service struct {
	Virtual
	Name     string   // for people; may be empty
	Servers  []Server // sorted by address, each address once
	Fallback *Real    // replaces the servers while the quorum is lost; may be one of them

	// FailOpen keeps the servers in use when all of them fail and there is no
	// fallback. The cause is then often the check, or something that they all need.
	FailOpen bool

	// The service gains its quorum when the configured weights of its usable servers
	// sum to Quorum+Hysteresis. It loses it below Quorum-Hysteresis, and at 0.
	Quorum, Hysteresis uint32

	SlowStart time.Duration // how long a returning server climbs to its weight
	ByLoad    bool          // weights follow Load.Percent
}

// Scale returns the factor between the configured weights and the table's. It is 100
// where weights vary: the kernel cannot express 75 % of weight 1.
func (s *Service) Scale() uint32 {
	if s.ByLoad || s.SlowStart > 0 {
		return fullPercent
	}
	return 1
}
