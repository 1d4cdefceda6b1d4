package settings

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"time"

	"saru/internal/seal"
	"saru/membership"
	"saru/partition"
)

// A Share is the validated configuration of one share. It includes the sections that all
// shares have in common, so that a part of saru needs nothing else. Most fields hold the key
// of the same name, which packaging/saru.toml describes.
type Share struct {
	// File is the configuration as it was read, with this share's section as File.Share.
	File File

	Cluster string
	Node    string
	Bind    netip.AddrPort
	Join    []netip.AddrPort
	Keys    *seal.Keyring
	Weight  int
	Ping    []netip.Addr
	// Witness is true for a node that votes and serves no clients.
	Witness bool
	// Voters is empty under quorum lan.
	Voters []membership.NodeID

	ID int
	// VIPs is empty for a node that is only a member of the cluster.
	VIPs      []netip.Prefix
	Interface string
	Sense     partition.Sense
	Method    partition.Method
	Gather    Gather
	Buckets   int
	Mode      Mode
	// MAC is the interface's own MAC if Mode.UsesOwnMAC, and SharedMAC otherwise.
	MAC net.HardwareAddr
	// SharedMAC is nil in mode forward. In mode single only the filter sees it.
	SharedMAC net.HardwareAddr
	// IPVS is true if IPVS gets the clients' packets, and false if local sockets do.
	IPVS    bool
	Backend string
	// XDP makes backend bpf drop other directors' packets in the driver, too.
	XDP bool
	// Fragments is the most fragments that the filter admits in a second.
	Fragments int
	// Probe is ProbeAct, ProbeShow or ProbeOff.
	Probe string
	// ProbePorts lists the TCP ports to probe if the directors answer clients themselves.
	ProbePorts []uint16
	// Inside is nil except under LVS-NAT.
	Inside *Inside
	// Seed is the secret seed of the hash that picks a flow's bucket.
	Seed uint32
	// Preference orders the candidates for the owner in mode single.
	Preference membership.Preference

	// Services lists the services that need a division of their own. It is derived from IPVS
	// at run time, not from the file.
	Services []partition.Service
	// Replies lists the source ports of real servers' replies under LVS-NAT. It is derived from
	// IPVS, too.
	Replies []partition.Reply

	Lease time.Duration
	// ShortLeases lists the leases that this node may use while it is punctual. It is empty
	// unless timing.lease is "auto".
	ShortLeases []time.Duration
	TrustPing   bool
	Delay       time.Duration
	ResetDelay  time.Duration
	Socket      string
	Metrics     string
	Syncd       string
	Notify      Notify

	// Missing lists the reasons why the share must wait. config.IsNotReady is true of each.
	Missing []error

	// ShareIDs lists the ids of all shares of the process, this one included. It is nil if there
	// is only one share.
	ShareIDs []int
	// index is the share's position in Config.Shares.
	index int
}

// An Inside is the real servers' side of a share, under LVS-NAT.
type Inside struct {
	Interface string
	// Address is the real servers' gateway. All directors have it.
	Address netip.Addr
	MAC     net.HardwareAddr
	// OwnMAC is the interface's own MAC. It is nil unless Mode.UsesOwnMAC.
	OwnMAC   net.HardwareAddr
	Networks []netip.Prefix
}

// IsVIP reports whether a is one of the share's virtual addresses.
func (s *Share) IsVIP(a netip.Addr) bool { return (&partition.Plan{VIPs: s.VIPs}).IsVIP(a) }

// Role returns "director" or "witness".
func (s *Share) Role() string {
	if s.Witness {
		return "witness"
	}
	return "director"
}

// Warnings describes settings that are valid but risky.
func (s *Share) Warnings() (all []string) {
	if warning := s.quorumWarning(); warning != "" && s.index == 0 {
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
	if s.Inside != nil {
		warnIfVRRP("share.inside.mac", s.Inside.MAC)
	}
	return append(all, s.Notify.warnings()...)
}

// quorumWarning returns a warning if one voter's failure would end the majority, or "".
func (s *Share) quorumWarning() string {
	if n := len(s.Voters); n == 0 || n > 2 {
		return ""
	}
	return fmt.Sprintf("quorum \"majority\" with %d in cluster.voters survives no failure: all directors stop serving when one voter fails; "+
		"use three voters; one may be a witness", len(s.Voters))
}
