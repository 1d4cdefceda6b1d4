package gossip

import "net/netip"

// A Peer is another member, with its metadata.
type Peer struct {
	Name      string
	Addr      netip.AddrPort // of its heartbeats
	Role      string
	Weight    int
	State     string
	Version   string
	Wants     string
	MAC       string // its own, except in mode flood
	InsideMAC string // likewise, on the real servers' LAN
	Flooded   Flooded
	Probes    string // its probe results: see package probe

	Requests  bool // it takes requests from other directors
	Resources bool // it runs the resources of [notify]
}

// meta is a node's metadata on the wire.
type meta struct {
	Role    string `json:"role"`
	Weight  int    `json:"weight"`
	Port    uint16 `json:"port"` // of the heartbeats
	State   string `json:"state"`
	Version string `json:"version"`
	Wants   string `json:"wants,omitempty"` // the shape that its services ask for
	MAC     string `json:"mac,omitempty"`   // its own, except in mode flood

	InsideMAC string `json:"inside_mac,omitempty"`

	Flooded Flooded `json:"flooded,omitzero"`
	Probes  string  `json:"probes,omitempty"`

	Requests  bool `json:"req,omitempty"`
	Resources bool `json:"res,omitempty"`
}

// Flooded is how many bytes came to the shared MAC in a window of time.
type Flooded struct {
	Window int64  `json:"w"` // numbered since 1970; 0 is none
	Bytes  uint64 `json:"b"`
}
