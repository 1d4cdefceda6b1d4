package settings

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"saru/internal/seal"
	"saru/membership"
	"saru/partition"
)

// A Share is the validated configuration of one share. It includes the sections that all
// shares have in common, so that a part of saru needs nothing else. Most fields hold the value
// of one key, which packaging/saru.toml describes.
type Share struct {
	// File is the configuration as it was read, with this share's section as File.Share. That
	// section has this machine's names of the interfaces, once all are found.
	File File

	ClusterName string
	NodeName    string
	BindAddr    netip.AddrPort
	JoinAddrs   []netip.AddrPort
	Keys        *seal.Keyring
	Weight      int
	PingNodes   []netip.Addr
	// IsWitness is true for a node that votes and serves no clients.
	IsWitness bool
	// Voters lists the nodes of cluster.voters. It is empty with cluster.quorum = "lan".
	Voters []membership.NodeID

	ID int
	// VIPs is empty for a node that is only a member of the cluster, and if the share OnlyElects.
	VIPs         []netip.Prefix
	Interface    string
	HashedField  partition.Sense
	BucketMethod partition.Method
	Gather       Gather
	BucketCount  int
	Mode         Mode
	// MAC is the interface's own MAC if Mode.UsesOwnMAC, and SharedMAC otherwise.
	MAC net.HardwareAddr
	// SharedMAC is nil in mode forward. In mode single only the filter sees it.
	SharedMAC net.HardwareAddr
	// UsesIPVS is true if IPVS gets the clients' packets, and false if local sockets do.
	UsesIPVS bool
	Backend  string
	// UsesXDP makes backend bpf drop other directors' packets in the driver, too.
	UsesXDP bool
	// FastPath is FastPathOff, FastPathTC or FastPathXDP.
	FastPath string
	// MaxFragmentsPerSecond is the most fragments that the filter admits in a second.
	MaxFragmentsPerSecond int
	// ProbeMode is ProbeAndGiveShareAway, ProbeAndReportOnly or ProbeOff.
	ProbeMode string
	// Services and ProbePorts name the servers on the directors: see NamedServices.
	Services   []Service
	ProbePorts []uint16
	// UnmatchedAddrs is control.unmatched, which all shares have in common.
	UnmatchedAddrs []netip.Prefix
	// HasFullNAT is set if this director translates the clients' addresses.
	HasFullNAT bool
	// RealServerSide is nil except under LVS-NAT.
	RealServerSide *RealServerSide
	// HashSeed is the secret seed of the hash that picks a flow's bucket.
	HashSeed uint32
	// OwnerPreference orders the candidates for the owner in mode single.
	OwnerPreference membership.Preference
	// FailbackDelay is how long this director must have been fit to take the share by preference.
	FailbackDelay time.Duration

	// NextHops are single addresses. They are used in mode spread only.
	NextHops []netip.Prefix

	// Route is used in mode routed only.
	Route Route

	// OwnerNetwork is nil unless the virtual addresses are local on the owner only.
	OwnerNetwork *OwnerNetwork

	// ServiceDivisions lists the services that need a division of their own. It is derived
	// from IPVS at run time, not from the file.
	ServiceDivisions []partition.Service
	// inherited is the division in force if it was derived for other addresses than VIPs, and
	// nil otherwise. ServiceDivisions is then its part for VIPs.
	inherited *Division
	// NATReplyPorts lists the source ports of real servers' replies under LVS-NAT. It is
	// derived from IPVS, too.
	NATReplyPorts []partition.Reply

	Lease time.Duration
	// ShortLeases lists the shorter leases that this node may use while its heartbeats are on
	// time. It is empty unless timing.lease is "auto".
	ShortLeases     []time.Duration
	TrustPing       bool
	MaxWaitForSyncd time.Duration
	TCPResetDelay   time.Duration
	ControlSocket   string
	MetricsAddr     string
	SyncdSocket     string
	Notify          Notify
	// FitPort is where GET /fit answers at the virtual addresses, or 0. In mode routed it is the
	// port of control.metrics, if other hosts can reach that and the address does not float.
	FitPort uint16
	// Trackers lists the trackers that concern this share.
	Trackers []Tracker

	// MissingPrerequisites lists what the machine still lacks for the share to start, such as
	// an interface or an address. config.IsNotReady is true of each error.
	MissingPrerequisites []error

	// AllShareIDs lists the ids of all shares of the process, this one included. It is nil if there
	// is only one share.
	AllShareIDs []int
	// search is empty if the file gives all interfaces by name.
	search interfaceSearch
	// indexInConfig is the share's position in Config.Shares.
	indexInConfig int
	// macByFurtherInterface has the own MAC of each of Interfaces but share.interface.
	macByFurtherInterface map[string]net.HardwareAddr
}

// A RealServerSide is the real servers' side of a share, under LVS-NAT.
type RealServerSide struct {
	Interface string
	// GatewayAddr is the real servers' gateway. All directors have it.
	GatewayAddr netip.Addr
	SharedMAC   net.HardwareAddr
	// OwnMAC is the interface's own MAC. It is nil unless Mode.UsesOwnMAC.
	OwnMAC   net.HardwareAddr
	Networks []netip.Prefix
}

// IsVIP reports whether a is one of the share's virtual addresses.
func (s *Share) IsVIP(a netip.Addr) bool { return (&partition.Plan{VIPs: s.VIPs}).IsVIP(a) }

// HidesOwnPorts reports whether share.accept closes the director's own ports at the virtual addresses.
func (s *Share) HidesOwnPorts() bool {
	return s.HasAddresses() && s.File.Share.Accept != nil && !*s.File.Share.Accept
}

// Role returns "director" or "witness".
func (s *Share) Role() string {
	if s.IsWitness {
		return "witness"
	}
	return "director"
}

// Warnings describes settings that are valid but risky.
func (s *Share) Warnings() (all []string) {
	if warning := s.quorumWarning(); warning != "" && s.indexInConfig == 0 {
		all = append(all, warning)
	}
	if warning := s.describeChangedDefaultMode(); warning != "" {
		all = append(all, warning)
	}
	warnIfVRRP := func(key string, mac net.HardwareAddr) {
		// 00:00:5e:00:01:ID for IPv4, 00:00:5e:00:02:ID for IPv6 (RFC 5798, section 7.3).
		if bytes.HasPrefix(mac, []byte{0, 0, 0x5e, 0}) && (mac[4] == 1 || mac[4] == 2) {
			all = append(all, fmt.Sprintf("%s = %q is the MAC of VRRP router %d; if one runs on the LAN it gets all clients; begin the MAC with 02", key, mac, mac[5]))
		}
	}
	if s.Mode.UsesSharedMAC() {
		warnIfVRRP("share.mac", s.SharedMAC)
	}
	if s.RealServerSide != nil {
		warnIfVRRP("share.inside.mac", s.RealServerSide.SharedMAC)
	}
	if s.Mode.IsRouted() && !s.ElectsOwner() && s.Notify.ProgramByKey["master"] != nil {
		all = append(all, "notify.master: no director is elected for it, and it is never repeated; if it moves a floating address, set share.prefer")
	}
	return slices.Concat(all, s.Notify.warnings(), s.trackerWarnings(), s.routeWarnings())
}

// quorumWarning returns a warning if one voter's failure would end the majority, or "".
func (s *Share) quorumWarning() string {
	if n := len(s.Voters); n == 0 || n > 2 {
		return ""
	}
	if s.Mode.IsRouted() {
		return fmt.Sprintf(`quorum "majority" with %d in cluster.voters survives no failure: no director is elected when one voter fails; use three voters; one may be a witness`, len(s.Voters))
	}
	return fmt.Sprintf(`quorum "majority" with %d in cluster.voters survives no failure: all directors stop serving when one voter fails; use three voters; one may be a witness`, len(s.Voters))
}

// ExpectsDaemon reports whether control.expect names a daemon. A node that serves no clients
// needs none, although it may have a copy of the directors' file.
func (s *Share) ExpectsDaemon(name string) bool {
	return s.HasShare() && slices.Contains(s.File.Control.ExpectedDaemons, name)
}
