package api

import (
	"net/netip"
	"time"
)

// DefaultSocket is the default of control.socket.
const DefaultSocket = "/run/saru/checkd.sock"

// Status is the state of one checkd.
type Status struct {
	Node          string        `json:"node"`
	PID           int           `json:"pid"`
	Started       time.Time     `json:"started"`
	Problems      []string      `json:"problems,omitempty"` // all that needs the operator, but for failed servers
	Blind         string        `json:"blind,omitempty"`    // why this director alone cannot reach real servers
	Configuration Configuration `json:"configuration"`
	Peers         []Peer        `json:"peers,omitempty"`
	Names         []Name        `json:"names,omitempty"`
	Orders        []Order       `json:"orders,omitempty"`
	Totals        Totals        `json:"totals"`
	Counters      Counters      `json:"counters"`
	Services      []Service     `json:"services,omitempty"`
}

// Configuration describes the configuration in use, and the last attempt to replace it.
type Configuration struct {
	File    string    `json:"file"`
	Digest  string    `json:"digest"` // of the services and checks; equal on all directors
	Loaded  time.Time `json:"loaded"`
	Remarks []string  `json:"remarks,omitempty"`
	Errors  []string  `json:"errors,omitempty"` // of a refused reload, each with file, line and cause
}

// A Peer is another director's checkd that is alive.
type Peer struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Digest  string `json:"digest"` // of its configuration
	Blind   bool   `json:"blind,omitempty"`
}

// An Order is a drain or a forced verdict in force. An empty Server or Service stands for all.
type Order struct {
	Command string    `json:"command"` // "drain", "force up", "force down", or "enable" as an exception from a wider drain
	Server  string    `json:"server,omitempty"`
	Service string    `json:"service,omitempty"`
	Since   time.Time `json:"since"`
	Unused  bool      `json:"unused,omitempty"` // No configured server matches it now.
}

// Totals sum up the table. A server counts once for each of its services.
type Totals struct {
	Services     int `json:"services"`
	ServicesDown int `json:"services_down"`
	Foreign      int `json:"foreign_services"` // of other programs
	Servers      int `json:"servers"`          // without fallbacks
	Up           int `json:"servers_up"`
	Down         int `json:"servers_down"`
	Drained      int `json:"servers_drained"`
	Unchecked    int `json:"servers_unchecked"`
	Checks       int `json:"checks"`
	ChecksHere   int `json:"checks_here"` // that this director runs
}

// Add counts a service and its servers.
func (t *Totals) Add(s *Service) {
	t.Services++
	if !s.Up {
		t.ServicesDown++
	}
	counts := map[string]*int{Up: &t.Up, Down: &t.Down, Drained: &t.Drained, Unchecked: &t.Unchecked}
	for _, r := range s.Servers {
		if count := counts[r.State]; count != nil {
			*count++
			t.Servers++
		}
	}
}

// Counters count from the daemon's start.
type Counters struct {
	Passed         uint64 `json:"checks_passed"`
	Failed         uint64 `json:"checks_failed"`
	Inconclusive   uint64 `json:"checks_inconclusive"` // this machine could not run them
	Changes        uint64 `json:"kernel_changes"`
	Repairs        uint64 `json:"kernel_repairs"` // of services that another program changed
	KernelErrors   uint64 `json:"kernel_errors"`
	Reloads        uint64 `json:"reloads"`
	RefusedReloads uint64 `json:"reloads_refused"`
	Alerts         uint64 `json:"alerts_sent"`
	FailedAlerts   uint64 `json:"alerts_failed"`
}

// A Service is a virtual service.
type Service struct {
	ID        string   `json:"id"` // "tcp 10.9.0.100:80", "fwm 5", "fwm6 5"
	Name      string   `json:"name,omitempty"`
	Scheduler string   `json:"scheduler"`
	Up        bool     `json:"up"`              // it has its quorum
	Error     string   `json:"error,omitempty"` // why the kernel's table differs
	Servers   []Server `json:"servers"`
}

// The states of a Server.
const (
	Up        = "up"
	Down      = "down"
	Drained   = "drained"
	Unchecked = "unchecked"
	Fallback  = "fallback" // in use if it has a weight
	Leaving   = "leaving"  // no longer configured; it finishes its connections
)

// A Server is a real server of one service.
type Server struct {
	Address     netip.AddrPort `json:"address"`
	Name        string         `json:"name,omitempty"` // With resolve=, this DNS name gave the server.
	Forward     string         `json:"forward"`        // as ipvsadm prints it
	State       string         `json:"state"`
	Reason      string         `json:"reason"`           // This explains the server's weight.
	Cause       string         `json:"cause,omitempty"`  // This says why the server failed or is drained.
	Remedy      []string       `json:"remedy,omitempty"` // These lines, for a shell on the server, repair a failed path check.
	Since       time.Time      `json:"since,omitzero"`   // its latest verdict
	Weight      uint32         `json:"weight"`
	Configured  uint32         `json:"configured_weight"` // on the scale of Weight
	InKernel    bool           `json:"in_kernel"`
	Connections uint32         `json:"connections"`      // IPVS's ActiveConn, or UDP flows
	Checks      []Check        `json:"checks,omitempty"` // only in an Explanation
}

// An Explanation has the selected servers, with their checks.
type Explanation struct {
	Services []Service         `json:"services"`
	Peers    []PeerConnections `json:"peers,omitempty"` // The query must ask for them.
}

// PeerConnections say how much the selected servers are in use on another director.
type PeerConnections struct {
	Node        string `json:"node"`
	Connections uint32 `json:"connections"`
	Serving     bool   `json:"serving,omitempty"` // One of the servers has a weight above 0 there.
	Unknown     string `json:"unknown,omitempty"` // This is why the director has not reported.
}

// Connections returns the sum of the servers' connections on this director.
func (e *Explanation) Connections() (n uint32) {
	for _, s := range e.Services {
		for _, r := range s.Servers {
			n += r.Connections
		}
	}
	return n
}

// A Check is one check of one server.
type Check struct {
	Name    string         `json:"name"`
	Kind    string         `json:"kind"`
	Target  netip.AddrPort `json:"target"`
	Verdict string         `json:"verdict"` // "up", "down" or "unknown"
	Since   time.Time      `json:"since,omitzero"`
	Cause   string         `json:"cause,omitempty"`
	Owners  []string       `json:"owners"`            // the directors that run it
	Results []Result       `json:"results,omitempty"` // this director's last ten, oldest first
}

// A Result is the outcome of one run of a check.
type Result struct {
	Time    time.Time `json:"time"`
	Seconds float64   `json:"seconds"`
	Error   string    `json:"error,omitempty"` // empty if it passed
}
