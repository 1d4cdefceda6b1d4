package api

import (
	"fmt"
	"net/netip"
	"net/url"
	"time"

	"saru/internal/base/printable"
	"saru/internal/daemon/control"
	"saru/internal/seal"
)

// DefaultSocket is the default of control.socket.
const DefaultSocket = "/run/saru/checkd.sock"

// Status is the state of one checkd.
type Status struct {
	Node      string    `json:"node"`
	PID       int       `json:"pid"`
	StartedAt time.Time `json:"started"`
	// Problems lists all that needs the operator, except failed servers.
	Problems []string `json:"problems,omitempty"`
	// UnreachableServersProblem explains why this director alone cannot reach real servers.
	UnreachableServersProblem string          `json:"blind,omitempty"`
	Configuration             Configuration   `json:"configuration"`
	Peers                     []Peer          `json:"peers,omitempty"`
	DNSNames                  []DNSName       `json:"names,omitempty"`
	Orders                    []OperatorOrder `json:"orders,omitempty"`
	Totals                    Totals          `json:"totals"`
	Counters                  Counters        `json:"counters"`
	Services                  []Service       `json:"services,omitempty"`
	// UnverifiedServers get no secret from their checks, because their certificates cannot be verified.
	UnverifiedServers Sample `json:"unverified_servers,omitzero"`
	// Keys describes the keys in force. It is null without a cluster, and absent before release 0.3.
	Keys *seal.Fingerprints `json:"keys"`
}

// Configuration describes the configuration in use, and the last attempt to replace it.
type Configuration struct {
	File string `json:"file"`
	// Digest identifies the services and checks. It should be equal on all directors.
	Digest   string    `json:"digest"`
	LoadedAt time.Time `json:"loaded"`
	Remarks  []string  `json:"remarks,omitempty"`
	// ReloadErrors are those of a refused reload, each with file, line and cause.
	ReloadErrors []string `json:"errors,omitempty"`
	// FileError says why the next start would refuse the files on disk.
	FileError string `json:"file_invalid,omitempty"`
}

// A ReloadResponse is the answer to POST /reload.
type ReloadResponse struct {
	Configuration
	control.ReloadResult
}

// A Peer is another director's checkd that is alive.
type Peer struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	// ConfigDigest identifies the peer's configuration.
	ConfigDigest       string `json:"digest"`
	CannotReachServers bool   `json:"blind,omitempty"`
}

// An OperatorOrder is a drain or a forced verdict in force. An empty Server or Service stands
// for all.
type OperatorOrder struct {
	// Command is "drain", "force up", "force down", or "enable" as an exception from a wider
	// drain.
	Command string    `json:"command"`
	Server  string    `json:"server,omitempty"`
	Service string    `json:"service,omitempty"`
	Since   time.Time `json:"since"`
	// MatchesNoServer is true if no configured server matches the order now.
	MatchesNoServer bool `json:"unused,omitempty"`
}

// Totals sum up the table. A server counts once for each of its services.
type Totals struct {
	Services     int `json:"services"`
	ServicesDown int `json:"services_down"`
	// ForeignServices counts the services of other programs.
	ForeignServices int `json:"foreign_services"`
	// Servers does not count fallbacks.
	Servers          int `json:"servers"`
	ServersUp        int `json:"servers_up"`
	ServersDown      int `json:"servers_down"`
	ServersDrained   int `json:"servers_drained"`
	ServersUnchecked int `json:"servers_unchecked"`
	ServersStandby   int `json:"servers_standby,omitempty"`
	Checks           int `json:"checks"`
	// ChecksRunHere counts the checks that this director runs.
	ChecksRunHere int `json:"checks_here"`
}

// Add counts a service and its servers.
func (t *Totals) Add(s *Service) {
	t.Services++
	if !s.Up {
		t.ServicesDown++
	}
	counts := map[string]*int{
		ServerUp: &t.ServersUp, ServerDown: &t.ServersDown, ServerDrained: &t.ServersDrained,
		ServerUnchecked: &t.ServersUnchecked, ServerStandby: &t.ServersStandby,
	}
	for _, r := range s.Servers {
		if count := counts[r.State]; count != nil {
			*count++
			t.Servers++
		}
	}
}

// Counters count from the daemon's start.
type Counters struct {
	ChecksPassed uint64 `json:"checks_passed"`
	ChecksFailed uint64 `json:"checks_failed"`
	// ChecksInconclusive counts the runs that this machine could not carry out.
	ChecksInconclusive uint64 `json:"checks_inconclusive"`
	KernelChanges      uint64 `json:"kernel_changes"`
	// KernelRepairs counts the services that were restored after another program had changed them.
	KernelRepairs  uint64 `json:"kernel_repairs"`
	KernelErrors   uint64 `json:"kernel_errors"`
	Reloads        uint64 `json:"reloads"`
	RefusedReloads uint64 `json:"reloads_refused"`
	AlertsSent     uint64 `json:"alerts_sent"`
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
	ServerUp        = "up"
	ServerDown      = "down"
	ServerDrained   = "drained"
	ServerUnchecked = "unchecked"
	// A ServerStandby server is not the one that has the clients of a service with one primary.
	ServerStandby = "standby"
	// A ServerFallback server is in use if it has a weight.
	ServerFallback = "fallback"
	// A ServerLeaving server is no longer configured, and finishes its connections.
	ServerLeaving = "leaving"
)

// A Server is a real server of one service.
type Server struct {
	Address netip.AddrPort `json:"address"`
	// DNSName is the DNS name that gave the server, if its line has resolve=.
	DNSName string `json:"name,omitempty"`
	// ForwardingMethod is the forwarding method as ipvsadm prints it.
	ForwardingMethod string `json:"forward"`
	State            string `json:"state"`
	// WeightReason explains the server's weight.
	WeightReason string `json:"reason"`
	// StateCause explains why the server failed or is drained.
	StateCause string `json:"cause,omitempty"`
	// RemedyCommands has the shell commands that fix a failed path check on the server.
	RemedyCommands []string `json:"remedy,omitempty"`
	// LastVerdictAt is the time of the server's latest verdict.
	LastVerdictAt time.Time `json:"since,omitzero"`
	Weight        uint32    `json:"weight"`
	// ConfiguredWeight is the configured weight, on the scale of Weight.
	ConfiguredWeight uint32 `json:"configured_weight"`
	InKernel         bool   `json:"in_kernel"`
	// Connections is IPVS's ActiveConn, or the number of UDP flows.
	Connections uint32 `json:"connections"`
	// Checks is set only in a ServerExplanation.
	Checks []Check `json:"checks,omitempty"`
}

// A ServerExplanation has the selected servers, with their checks.
type ServerExplanation struct {
	Services []Service `json:"services"`
	// Peers is set only if the query asks for it.
	Peers []PeerConnections `json:"peers,omitempty"`
}

// PeerConnections reports how much the selected servers are in use on another director.
type PeerConnections struct {
	Node        string `json:"node"`
	Connections uint32 `json:"connections"`
	// HasWeight is true if one of the servers has a weight above 0 on that director.
	HasWeight bool `json:"serving,omitempty"`
	// NoReportReason is the reason why the director has not reported.
	NoReportReason string `json:"unknown,omitempty"`
}

// Connections returns the sum of the servers' connections on this director.
func (e *ServerExplanation) Connections() (n uint32) {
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
	Verdict      string    `json:"verdict"`
	VerdictSince time.Time `json:"since,omitzero"`
	FailureCause string    `json:"cause,omitempty"`
	// CheckingDirectors names the directors that run the check.
	CheckingDirectors []string `json:"owners"`
	// RecentResults has this director's last ten results, oldest first.
	RecentResults []CheckResult `json:"results,omitempty"`
}

// A CheckResult is the outcome of one run of a check.
type CheckResult struct {
	Time            time.Time `json:"time"`
	DurationSeconds float64   `json:"seconds"`
	// Error is empty if the run passed.
	Error string `json:"error,omitempty"`
}

// A ServerSelection names real servers. An empty field matches all, but one must be set.
type ServerSelection struct {
	// Server is an address or a host name, with or without a port.
	Server string `json:"server,omitempty"`
	// Service is a service's ID, ADDRESS:PORT, mark or name.
	Service string `json:"service,omitempty"`
}

// ExplainWithPeersPath is like ExplainPath, but also asks for ServerExplanation.Peers.
func (s ServerSelection) ExplainWithPeersPath() string { return s.ExplainPath() + "&peers=1" }

// ExplainPath returns the path and query of the request that explains s.
func (s ServerSelection) ExplainPath() string {
	return "/explain?" + url.Values{"server": {s.Server}, "service": {s.Service}}.Encode()
}

// A DNSName is a DNS name that real servers come from. Its times and its error are those of
// this director's resolver.
type DNSName struct {
	Name string `json:"name"`
	// RecordType is "A", "AAAA", "SRV+A" or "SRV+AAAA".
	RecordType string `json:"type"`
	// ServerCount counts each server once for each of its services.
	ServerCount int `json:"servers"`
	// HasRotatingAnswers is true if the answers seem to be rotating subsets.
	HasRotatingAnswers bool `json:"rotating,omitempty"`
	// LastAnswerAt is the time of the last complete answer.
	LastAnswerAt time.Time `json:"answered,omitzero"`
	FailingSince time.Time `json:"failing_since,omitzero"`
	Error        string    `json:"error,omitempty"`
}

func (n *DNSName) print(p textWriter) {
	state := "not answered yet"
	if !n.LastAnswerAt.IsZero() {
		state = "answered " + formatTime(n.LastAnswerAt)
	}
	if n.HasRotatingAnswers {
		state += ", in rotating subsets"
	}
	if n.Error != "" {
		state += fmt.Sprintf(", failing since %s", formatTime(n.FailingSince))
	}
	p.printLine("name\t%s (%s): %s, %s", n.Name, n.RecordType, printable.Count(n.ServerCount, "server", "servers"), state)
}
