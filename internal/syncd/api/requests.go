package api

// A Barrier is saru's request to wait for a peer, before and after a bucket move.
type Barrier struct {
	Peer string `json:"peer"` // its name in saru (identity.MatchNodeName)
	Back bool   `json:"back"` // true: Engine.CatchUpBack; false: Engine.CatchUp

	// Others names the remaining directors, so that none of their syncds is taken for Peer's.
	Others []string `json:"others,omitempty"`
}

// Handshakes is the answer of POST /handshakes.
type Handshakes struct {
	Told int `json:"told"`
}

// Resynced is the answer of POST /resync.
type Resynced struct {
	Peers       int `json:"peers"`
	Connections int `json:"connections"`
}
