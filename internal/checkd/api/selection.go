package api

import "net/url"

// A Selection names real servers. An empty field matches all, but one must be set.
type Selection struct {
	Server  string `json:"server,omitempty"`  // an address or a host name, with or without a port
	Service string `json:"service,omitempty"` // its ID, ADDRESS:PORT, mark or name
}

// ExplainWithPeers is like Explain, but also asks for Explanation.Peers.
func (s Selection) ExplainWithPeers() string { return s.Explain() + "&peers=1" }

// Explain returns the resource that explains s.
func (s Selection) Explain() string {
	return "/explain?" + url.Values{"server": {s.Server}, "service": {s.Service}}.Encode()
}
