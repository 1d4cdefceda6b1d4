package api

import (
	"net/netip"
	"slices"
)

// maxSampleSize is how many names a Sample has at most.
const maxSampleSize = 3

// A SummaryRequest selects the services of a Summary.
type SummaryRequest struct {
	// Addresses has the virtual addresses of a share. A service with a firewall mark may stand
	// for any address of its family.
	Addresses []netip.Prefix `json:"addresses"`
	// Others asks also about the services that no share's summary has.
	Others *OtherAddresses `json:"others,omitempty"`
}

// OtherAddresses are a director's addresses outside the share of a SummaryRequest.
type OtherAddresses struct {
	// Shared has the addresses of the other shares that use IPVS.
	Shared []netip.Prefix `json:"shared,omitempty"`
	// WantsUnknown asks for Summary.UnknownAddrs, which then leaves out those in Known.
	WantsUnknown bool           `json:"wants_unknown,omitempty"`
	Known        []netip.Prefix `json:"known,omitempty"`
}

// A Summary tells saru what is wrong with checkd and with the services of one share. Its size
// does not depend on that of checkd's configuration.
type Summary struct {
	// ConfigDigest identifies the services and checks.
	ConfigDigest string `json:"digest"`
	// IsStarting is true until the first table is written. The other fields are empty then.
	IsStarting bool `json:"starting,omitempty"`
	// OwnsAllServices is true if IPVS has no services of other programs.
	OwnsAllServices bool `json:"owns_all_services,omitempty"`

	// EmptyServices have no server with a weight, and none that awaits its first check.
	EmptyServices Sample `json:"empty_services,omitzero"`
	// FailedServices and SuspectServices have only failed servers, which stay in use because of
	// fail_open, or because no second director has confirmed the failure. The servers of the
	// former accept no connection at the clients' port. With the latter, the check may be wrong.
	FailedServices  Sample `json:"failed_services,omitzero"`
	SuspectServices Sample `json:"suspect_services,omitzero"`
	// UnservedAddrs are those of the request that have services, all of which are empty or failed.
	UnservedAddrs []netip.Prefix `json:"unserved_addresses,omitempty"`
	// FallbackServices use their fallback server.
	FallbackServices Sample `json:"fallback_services,omitzero"`
	// DownUnsharedServices belong to no share that uses IPVS, and would else be in one of the four
	// samples above. UnknownAddrs have a service, and are neither in the request nor on an
	// interface. Both need SummaryRequest.Others.
	DownUnsharedServices Sample `json:"down_unshared_services,omitzero"`
	UnknownAddrs         Sample `json:"unknown_addresses,omitzero"`
	// PrimaryProblems has the first few services that should have one primary, and have none or
	// several. Those that fail clients come first, and are in none of the share's samples above.
	PrimaryProblems []PrimaryProblem `json:"primary_problems,omitempty"`

	// ServerCount counts the addresses of the real servers, without fallbacks. UpServerCount
	// counts those that are up in all their services.
	ServerCount   int `json:"servers"`
	UpServerCount int `json:"servers_up"`
	// StandbyServerCount counts those that are a standby in all their services. A standby in only
	// some of them counts by its state in the others.
	StandbyServerCount int `json:"servers_standby,omitempty"`
	// DownServers, DrainedServers and MisconfiguredServers name each address once. The last are
	// those that fail the path check. PathCheckCause explains the first of them.
	DownServers          Sample `json:"down_servers,omitzero"`
	DrainedServers       Sample `json:"drained_servers,omitzero"`
	MisconfiguredServers Sample `json:"misconfigured_servers,omitzero"`
	PathCheckCause       string `json:"path_check_cause,omitempty"`
	// SchedulerProblem describes the first service whose scheduler gives working servers no clients.
	SchedulerProblem string `json:"scheduler_problem,omitempty"`

	// SysctlProblem says why checkd cannot set its sysctls.
	SysctlProblem string `json:"sysctl_problem,omitempty"`
	// KernelError is the first error that keeps the kernel's table from being the wanted one.
	KernelError string `json:"kernel_error,omitempty"`
	// ReloadError is the first error of a refused reload.
	ReloadError string `json:"reload_error,omitempty"`
	// FileError says why the next start would refuse the files on disk.
	FileError string `json:"file_invalid,omitempty"`
	// CheckingProblem explains why checks cannot run.
	CheckingProblem string `json:"checking_problem,omitempty"`
	// UnverifiedServers get no secret from their checks, because their certificates cannot be verified.
	// UnverifiedCause explains the first such check.
	UnverifiedServers Sample `json:"unverified_servers,omitzero"`
	UnverifiedCause   string `json:"unverified_cause,omitempty"`
	// NameProblem explains why the servers of a DNS name may be out of date.
	NameProblem string `json:"name_problem,omitempty"`

	// MissedServers fail their checks on this director alone.
	MissedServers Sample `json:"missed_servers,omitzero"`
	// UnreachableServersProblem is set if such servers get clients, or keep doing so on and off.
	// ReachesNoServer is true if all servers are missed.
	UnreachableServersProblem string `json:"blind,omitempty"`
	ReachesNoServer           bool   `json:"reaches_no_server,omitempty"`
	// IsAskingPeers is true while no server answers, and checkd finds out whether that is so on
	// the other directors too.
	IsAskingPeers bool `json:"asking_peers,omitempty"`
	// IsCutOff is true if no server answers, and some other checkd is silent too.
	IsCutOff bool `json:"cut_off,omitempty"`

	// SilentPeers has the addresses of the other directors whose checkd does not answer.
	SilentPeers Sample `json:"silent_peers,omitzero"`
	// HasPeerWithOtherConfig is true if the directors' configurations differ.
	HasPeerWithOtherConfig bool `json:"other_config,omitempty"`
}

// A PrimaryProblem describes a service that should have one primary, and has none or several.
type PrimaryProblem struct {
	Service string `json:"service"`
	Message string `json:"message"`
	Remedy  string `json:"remedy"`
	// FailsClients is true if no primary has the clients.
	FailsClients bool `json:"fails_clients,omitempty"`
}

// String returns the problem as Status.Problems has it.
func (p *PrimaryProblem) String() string { return p.Service + ": " + p.Message + "; " + p.Remedy }

// AddPrimaryProblem adds a problem, unless it is less urgent than a few others.
func (s *Summary) AddPrimaryProblem(p PrimaryProblem) {
	at := slices.IndexFunc(s.PrimaryProblems, func(other PrimaryProblem) bool { return p.FailsClients && !other.FailsClients })
	if at < 0 {
		at = len(s.PrimaryProblems)
	}
	all := slices.Insert(s.PrimaryProblems, at, p)
	s.PrimaryProblems = all[:min(len(all), maxSampleSize)]
}

// A Sample counts things, and names the first few.
type Sample struct {
	Count int      `json:"count"`
	Names []string `json:"names"`
}

// Add counts one more thing. name is called only if the name is kept.
func (s *Sample) Add(name func() string) {
	s.Count++
	if len(s.Names) < maxSampleSize {
		s.Names = append(s.Names, name())
	}
}

// SampleAddrs returns a Sample of the distinct addresses, in ascending order. It reorders addrs.
func SampleAddrs(addrs []netip.Addr) (s Sample) {
	slices.SortFunc(addrs, netip.Addr.Compare)
	for _, a := range slices.Compact(addrs) {
		s.Add(a.String)
	}
	return s
}
