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
	// Wants is the shape that the member's services require.
	Wants string
	// MAC is the member's own MAC address. It is empty in mode flood.
	MAC string
	// InsideMAC is like MAC, on the real servers' LAN.
	InsideMAC string
	Flooded   Flooded
	// Probes are the member's encoded probe results.
	Probes string

	// Requests is set if the member takes requests from other directors.
	Requests bool
	// Resources is set if the member runs the resources of [notify].
	Resources bool
}

// metadata is a member's metadata on the wire. Peer explains the fields.
type metadata struct {
	Role   string `json:"role"`
	Weight int    `json:"weight"`
	// Port is the port of the member's heartbeat socket.
	Port    uint16 `json:"port"`
	State   string `json:"state"`
	Version string `json:"version"`
	Wants   string `json:"wants,omitempty"`
	MAC     string `json:"mac,omitempty"`

	InsideMAC string `json:"inside_mac,omitempty"`

	Flooded Flooded `json:"flooded,omitzero"`
	Probes  string  `json:"probes,omitempty"`

	Requests  bool `json:"req,omitempty"`
	Resources bool `json:"res,omitempty"`
}

// Flooded counts the bytes that arrived at the shared MAC in one window of time.
type Flooded struct {
	// Window is the window's number, counted from 1970. It is 0 if nothing was measured.
	Window int64  `json:"w"`
	Bytes  uint64 `json:"b"`
}
