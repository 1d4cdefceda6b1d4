package gossip

import "net/netip"

// A Peer is another member, with its metadata.
type Peer struct {
	Name string
	// Addr is the address of the member's heartbeat socket.
	Addr    netip.AddrPort
	Role    string
	Weight  int
	State   string
	Version string
	// WantedShape is the hash of how the member's services need packets to be divided into
	// buckets.
	WantedShape string
	// MAC is the member's own MAC address. It is empty in mode flood.
	MAC string
	// InsideMAC is like MAC, on the real servers' LAN.
	InsideMAC      string
	FloodedTraffic FloodedTraffic
	// ProbeResults encodes whether the test packets that the member sent through other
	// directors were answered.
	ProbeResults string

	// AcceptsRequests is set if the member takes requests from other directors.
	AcceptsRequests bool
	// RunsResources is set if the member runs the operator's programs from the section
	// [notify], which run on only one director.
	RunsResources bool
	// ReportDigest changes whenever the member's report of its faults does. It is empty if the
	// member makes no reports.
	ReportDigest string
	// LANHost is a host on the clients' LAN that the member would ask if no router answered.
	LANHost netip.Addr
	// IsLANHostClient is set if LANHost is known to be a client. Versions up to 0.5.0 do not say so.
	IsLANHostClient bool
	// KeepsConns is set if the member keeps its local connections when buckets move, and leaves
	// those of others alone. Versions up to 0.3.0 do neither.
	KeepsConns bool

	// HasFailedPing is set if the member did not answer this node's last UDP ping. While it answers
	// over TCP it stays a member, but its metadata may be half a minute old.
	HasFailedPing bool
}

// metadata is a member's metadata on the wire. Peer explains the fields.
type metadata struct {
	Role   string `json:"role"`
	Weight int    `json:"weight"`
	// HeartbeatPort is the port of the member's heartbeat socket.
	HeartbeatPort uint16 `json:"port"`
	State         string `json:"state"`
	Version       string `json:"version"`
	WantedShape   string `json:"wants,omitempty"`
	MAC           string `json:"mac,omitempty"`

	InsideMAC string `json:"inside_mac,omitempty"`

	FloodedTraffic FloodedTraffic `json:"flooded,omitzero"`
	ProbeResults   string         `json:"probes,omitempty"`

	AcceptsRequests bool `json:"req,omitempty"`
	RunsResources   bool `json:"res,omitempty"`
	KeepsConns      bool `json:"keep,omitempty"`

	ReportDigest    string     `json:"rep,omitempty"`
	LANHost         netip.Addr `json:"host,omitzero"`
	IsLANHostClient bool       `json:"cl,omitempty"`
	// ShareID is 0 from checkd, and from versions up to 0.2.0.
	ShareID int `json:"share,omitempty"`
}

// FloodedTraffic counts the bytes that arrived at the shared MAC in one window of time.
type FloodedTraffic struct {
	// WindowNumber counts the windows of time since 1970. It is 0 if nothing was measured.
	WindowNumber int64  `json:"w"`
	Bytes        uint64 `json:"b"`
}
