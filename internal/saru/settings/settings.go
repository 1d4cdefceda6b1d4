package settings

import (
	"net"
	"net/netip"
	"time"

	"saru/internal/seal"
	"saru/membership"
	"saru/partition"
)

// A Share is the validated configuration of one share. The first share lists the rest in
// Others.
type Share struct {
	File    File // as it was read
	Cluster string
	Node    string
	Bind    netip.AddrPort
	Join    []netip.AddrPort
	Keys    *seal.Keyring
	Weight  int
	Ping    []netip.Addr
	Witness bool                // votes, has no share
	Voters  []membership.NodeID // none: quorum lan

	ID         int
	VIPs       []netip.Prefix // none: no share, membership only
	Interface  string
	Sense      partition.Sense
	Method     partition.Method
	Gather     Gather
	Buckets    int
	MAC        net.HardwareAddr // the shared MAC, or see OwnMAC
	SharedMAC  net.HardwareAddr // nil in mode forward; in mode single only the filter sees it
	IPVS       bool             // the target is IPVS, else local sockets
	Backend    string
	XDP        bool // backend bpf also refuses in the driver
	Mode       Mode
	Fragments  int                 // let in at most, a second
	Probe      string              // ProbeAct, ProbeShow or ProbeOff
	ProbePorts []uint16            // TCP ports to probe, served by the directors themselves
	Services   []partition.Service // divided in a way of their own, as IPVS asks
	Inside     *Inside             // LVS-NAT only
	Replies    []partition.Reply   // LVS-NAT: the source ports of replies, from IPVS
	Seed       uint32

	Preference membership.Preference // in mode single

	Lease       time.Duration
	ShortLeases []time.Duration // while this node is punctual; none unless timing.lease is "auto"
	TrustPing   bool
	Delay       time.Duration
	ResetDelay  time.Duration
	Socket      string
	Metrics     string
	Syncd       string
	Debug       bool // log more
	Notify      Notify

	Missing []error // reasons why the share must wait, each a config.NotReadyf

	Whole    *File    // with all shares
	Others   []*Share // of the other shares
	ShareIDs []int    // of all shares, this one too
	index    int      // of the share among all, by id
}

// An Inside is the real servers' side of a share, under LVS-NAT.
type Inside struct {
	Interface string
	Address   netip.Addr // the real servers' gateway, which all directors are
	MAC       net.HardwareAddr
	OwnMAC    net.HardwareAddr // of the interface; in mode single only
	Networks  []netip.Prefix
}

// All returns the settings of all shares, ordered by id. s is the first share's.
func (s *Share) All() []*Share { return append([]*Share{s}, s.Others...) }

// Pick returns the settings of a share, or nil.
func (s *Share) Pick(id int) *Share {
	for _, o := range s.All() {
		if o.ID == id {
			return o
		}
	}
	return nil
}

// OtherWith returns the share of s.Others that has an address, or nil. end may include a
// port.
func (s *Share) OtherWith(end string) *Share {
	a, err := netip.ParseAddr(end)
	if at, aerr := netip.ParseAddrPort(end); aerr == nil {
		a, err = at.Addr(), nil
	}
	if err != nil {
		return nil
	}
	for _, o := range s.Others {
		if (&partition.Plan{VIPs: o.VIPs}).IsVIP(a) {
			return o
		}
	}
	return nil
}

// Role returns "director" or "witness".
func (s *Share) Role() string {
	if s.Witness {
		return "witness"
	}
	return "director"
}
