package api

import (
	"fmt"
	"net/netip"
	"net/url"
	"time"
)

// DefaultSocket is the default of control.socket.
const DefaultSocket = "/run/saru/checkd.sock"

// Status is the state of one checkd.
type Status struct {
	Node    string    `json:"node"`
	PID     int       `json:"pid"`
	Started time.Time `json:"started"`
	// Problems lists all that needs the operator, except failed servers.
	Problems []string `json:"problems,omitempty"`
	// Blind explains why this director alone cannot reach real servers.
	Blind         string        `json:"blind,omitempty"`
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
	File string `json:"file"`
	// Digest identifies the services and checks. It should be equal on all directors.
	Digest  string    `json:"digest"`
	Loaded  time.Time `json:"loaded"`
	Remarks []string  `json:"remarks,omitempty"`
	// Errors are those of a refused reload, each with file, line and cause.
	Errors []string `json:"errors,omitempty"`
}

// A Peer is another director's checkd that is alive.
type Peer struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	// Digest identifies the peer's configuration.
	Digest string `json:"digest"`
	Blind  bool   `json:"blind,omitempty"`
}

// An Order is a drain or a forced verdict in force. An empty Server or Service stands for all.
type Order struct {
	// Command is "drain", "force up", "force down", or "enable" as an exception from a wider
	// drain.
	Command string    `json:"command"`
	Server  string    `json:"server,omitempty"`
	Service string    `json:"service,omitempty"`
	Since   time.Time `json:"since"`
	// Unused is true if no configured server matches the order now.
	Unused bool `json:"unused,omitempty"`
}

// Totals sum up the table. A server counts once for each of its services.
type Totals struct {
	Services     int `json:"services"`
	ServicesDown int `json:"services_down"`
	// Foreign counts the services of other programs.
	Foreign int `json:"foreign_services"`
	// Servers does not count fallbacks.
	Servers   int `json:"servers"`
	Up        int `json:"servers_up"`
	Down      int `json:"servers_down"`
	Drained   int `json:"servers_drained"`
	Unchecked int `json:"servers_unchecked"`
	Checks    int `json:"checks"`
	// ChecksHere counts the checks that this director runs.
	ChecksHere int `json:"checks_here"`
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
	Passed uint64 `json:"checks_passed"`
	Failed uint64 `json:"checks_failed"`
	// Inconclusive counts the runs that this machine could not carry out.
	Inconclusive uint64 `json:"checks_inconclusive"`
	Changes      uint64 `json:"kernel_changes"`
	// Repairs counts the services that were restored after another program had changed them.
	Repairs        uint64 `json:"kernel_repairs"`
	KernelErrors   uint64 `json:"kernel_errors"`
	Reloads        uint64 `json:"reloads"`
	RefusedReloads uint64 `json:"reloads_refused"`
	Alerts         uint64 `json:"alerts_sent"`
	FailedAlerts   uint64 `json:"alerts_failed"`
}

// A Service is a virtual service.
type Service struct {
	// ID is of the form "tcp 10.9.0.100:80", "fwm 5" or "fwm6 5".
	ID        string `json:"id"`
	Name      string `json:"name,omitempty"`
	Scheduler string `json:"scheduler"`
	// Up is true if the service has its quorum.
	Up bool `json:"up"`
	// Error explains why the kernel's table differs from the wanted one.
	Error   string   `json:"error,omitempty"`
	Servers []Server `json:"servers"`
}

// The states of a Server.
const (
	Up        = "up"
	Down      = "down"
	Drained   = "drained"
	Unchecked = "unchecked"
	// A Fallback server is in use if it has a weight.
	Fallback = "fallback"
	// A Leaving server is no longer configured, and finishes its connections.
	Leaving = "leaving"
)

// A Server is a real server of one service.
type Server struct {
	Address netip.AddrPort `json:"address"`
	// Name is the DNS name that gave the server, if its line has resolve=.
	Name string `json:"name,omitempty"`
	// Forward is the forwarding method as ipvsadm prints it.
	Forward string `json:"forward"`
	State   string `json:"state"`
	// Reason explains the server's weight.
	Reason string `json:"reason"`
	// Cause explains why the server failed or is drained.
	Cause string `json:"cause,omitempty"`
	// Remedy has the shell commands that fix a failed path check on the server.
	Remedy []string `json:"remedy,omitempty"`
	// Since is the time of the server's latest verdict.
	Since  time.Time `json:"since,omitzero"`
	Weight uint32    `json:"weight"`
	// Configured is the configured weight, on the scale of Weight.
	Configured uint32 `json:"configured_weight"`
	InKernel   bool   `json:"in_kernel"`
	// Connections is IPVS's ActiveConn, or the number of UDP flows.
	Connections uint32 `json:"connections"`
	// Checks is set only in an Explanation.
	Checks []Check `json:"checks,omitempty"`
}

// An Explanation has the selected servers, with their checks.
type Explanation struct {
	Services []Service `json:"services"`
	// Peers is set only if the query asks for it.
	Peers []PeerConnections `json:"peers,omitempty"`
}

// PeerConnections reports how much the selected servers are in use on another director.
type PeerConnections struct {
	Node        string `json:"node"`
	Connections uint32 `json:"connections"`
	// Serving is true if one of the servers has a weight above 0 on that director.
	Serving bool `json:"serving,omitempty"`
	// Unknown is the reason why the director has not reported.
	Unknown string `json:"unknown,omitempty"`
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
	Name   string         `json:"name"`
	Kind   string         `json:"kind"`
	Target netip.AddrPort `json:"target"`
	// Verdict is "up", "down" or "unknown".
	Verdict string    `json:"verdict"`
	Since   time.Time `json:"since,omitzero"`
	Cause   string    `json:"cause,omitempty"`
	// Owners names the directors that run the check.
	Owners []string `json:"owners"`
	// Results has this director's last ten results, oldest first.
	Results []Result `json:"results,omitempty"`
}

// A Result is the outcome of one run of a check.
type Result struct {
	Time    time.Time `json:"time"`
	Seconds float64   `json:"seconds"`
	// Error is empty if the run passed.
	Error string `json:"error,omitempty"`
}

// A Selection names real servers. An empty field matches all, but one must be set.
type Selection struct {
	// Server is an address or a host name, with or without a port.
	Server string `json:"server,omitempty"`
	// Service is a service's ID, ADDRESS:PORT, mark or name.
	Service string `json:"service,omitempty"`
}

// ExplainWithPeersPath is like ExplainPath, but also asks for Explanation.Peers.
func (s Selection) ExplainWithPeersPath() string { return s.ExplainPath() + "&peers=1" }

// ExplainPath returns the path and query of the request that explains s.
func (s Selection) ExplainPath() string {
	return "/explain?" + url.Values{"server": {s.Server}, "service": {s.Service}}.Encode()
}

// A Name is a DNS name that real servers come from. Its times and its error are those of
// this director's resolver.
type Name struct {
	Name string `json:"name"`
	// Type is "A", "AAAA", "SRV+A" or "SRV+AAAA".
	Type string `json:"type"`
	// Servers counts each server once for each of its services.
	Servers int `json:"servers"`
	// Rotating is true if the answers seem to be rotating subsets.
	Rotating bool `json:"rotating,omitempty"`
	// Answered is the time of the last complete answer.
	Answered     time.Time `json:"answered,omitzero"`
	FailingSince time.Time `json:"failing_since,omitzero"`
	Error        string    `json:"error,omitempty"`
}

func (n *Name) print(p textWriter) {
	state := "not answered yet"
	if !n.Answered.IsZero() {
		state = "answered " + formatTime(n.Answered)
	}
	if n.Rotating {
		state += ", in rotating subsets"
	}
	if n.Error != "" {
		state += fmt.Sprintf(", failing since %s", formatTime(n.FailingSince))
	}
	p.printLine("name\t%s (%s): %d servers, %s", n.Name, n.Type, n.Servers, state)
}
