package daemons

import (
	"time"

	"saru/internal/check/checkspec"
	checkdapi "saru/internal/checkd/api"
	"saru/internal/saru/fault"
)

// retryDelay is how long an error must last that checkd may overcome by itself. It retries
// once a second.
const retryDelay = 3 * time.Second / 2

// unsharedServiceDelay is how long a service must be outside all shares. It outlasts the time
// between the reloads of saru and checkd.
const unsharedServiceDelay = 3 * time.Second

// findKernelError returns the finding of a checkd that cannot write the share's services.
func findKernelError(s *checkdapi.Summary) (f finding) {
	if s.KernelError != "" {
		f.Message = "checkd cannot update IPVS: " + s.KernelError
		f.Remedy = "see 'checkd status' and the kernel's log"
		f.delay = retryDelay
	}
	return f
}

func wordPrimaryProblem(p checkdapi.PrimaryProblem) fault.Fault {
	f := fault.Fault{
		Source: fault.SourceRealServers, Subject: "primary of " + p.Service,
		Impact: "the databases of " + p.Service + " may diverge", Message: p.Message, Remedy: p.Remedy,
	}
	if p.FailsClients {
		f.Source = fault.SourceServices
		f.FailsClients = true
		f.About = fault.ListServiceAddrs([]string{p.Service}, 1)
		f.Impact = "clients of " + p.Service + " reach no primary"
	}
	return f
}

// findCheckdFaults words checkd's summary as faults. The texts on servers and services are the
// same on all directors, so that the verdict shows each fact once.
func findCheckdFaults(s *checkdapi.Summary) (all []finding) {
	const seeStatus = "'checkd status' shows why"
	list := func(s checkdapi.Sample) string { return fault.List(s.Names, s.Count) }
	addrs := func(s checkdapi.Sample) fault.Names { return fault.ListServiceAddrs(s.Names, s.Count) }
	servers := func(s checkdapi.Sample, one, many string) string {
		if s.Count == 1 {
			return "real server " + list(s) + " " + one
		}
		return "real servers " + list(s) + " " + many
	}
	add := func(holds bool, delay time.Duration, f fault.Fault) {
		if holds {
			all = append(all, finding{f, delay})
		}
	}

	add(s.FailedServices.Count > 0, 0, fault.Fault{
		Source: fault.SourceServices, Subject: "failed", FailsClients: true, About: addrs(s.FailedServices),
		Impact: "clients of " + list(s.FailedServices) + " get no answer", Message: "no real server accepts connections", Remedy: seeStatus,
	})
	add(s.SuspectServices.Count > 0, 0, fault.Fault{
		Source: fault.SourceServices, Subject: "suspect", About: addrs(s.SuspectServices),
		Impact: "clients of " + list(s.SuspectServices) + " may get no answer", Message: "all real servers fail their checks, but stay in use", Remedy: seeStatus,
	})
	add(s.FallbackServices.Count > 0, 0, fault.Fault{
		Source: fault.SourceServices, Subject: "fallback", About: addrs(s.FallbackServices),
		Impact: "clients of " + list(s.FallbackServices) + " get the fallback server", Message: "too few real servers are up", Remedy: seeStatus,
	})
	for _, p := range s.PrimaryProblems {
		add(true, 0, wordPrimaryProblem(p))
	}

	// These fail no client of a share, so the cluster is only degraded.
	add(s.DownUnsharedServices.Count > 0, unsharedServiceDelay, fault.Fault{
		Source: fault.SourceRealServers, Subject: "unshared",
		Impact: "clients of " + list(s.DownUnsharedServices) + " may get no answer", Message: "checkd has no real server up for a service outside the IPVS shares", Remedy: seeStatus,
	})
	add(s.UnknownAddrs.Count > 0, unsharedServiceDelay, fault.Fault{
		Source: fault.SourceUnmatched, Subject: "without share",
		Impact: "clients may not reach checkd's services at " + list(s.UnknownAddrs), Message: "no share and no interface has " + list(s.UnknownAddrs),
		Remedy: "correct listen in checkd.toml or share.addresses; name an address that something else brings here in control.unmatched",
	})

	const fewerServers = "fewer real servers carry the load"
	add(s.DownServers.Count > 0, 0, fault.Fault{
		Source: fault.SourceRealServers, Subject: "down", Impact: fewerServers, Message: servers(s.DownServers, "is down", "are down"), Remedy: seeStatus,
	})
	add(s.DrainedServers.Count > 0, 0, fault.Fault{
		Source: fault.SourceRealServers, Subject: "drained", Impact: fewerServers,
		Message: servers(s.DrainedServers, "is drained", "are drained"), Remedy: "'checkd undrain' ends a drain",
	})
	add(s.SchedulerProblem != "", 0, fault.Fault{
		Source: fault.SourceRealServers, Subject: "scheduler", Impact: fewerServers, Message: s.SchedulerProblem,
	})
	if bad := s.MisconfiguredServers; len(bad.Names) > 0 {
		add(true, 0, fault.Fault{
			Source: fault.SourceRealServers, Subject: "path", Impact: fewerServers,
			Message: servers(bad, "fails the path check: ", "fail the path check; the first: ") + s.PathCheckCause,
			Remedy:  "'checkd explain " + bad.Names[0] + "' prints the commands that repair it",
		})
	}

	unreachable := fault.Fault{
		Source: fault.SourceCheckd, Harm: fault.HarmLasting, Impact: "its clients may get no answer",
		Remedy: "check its links, routes and firewall towards the real servers",
	}
	switch {
	case s.ReachesNoServer:
		unreachable.Harm = fault.HarmTotal
		unreachable.FailsClients = true
		unreachable.Impact = "its clients get no answer"
		unreachable.Message = "it reaches no real server, although other directors do"
	case s.UnreachableServersProblem != "":
		unreachable.Message = "checkd: " + s.UnreachableServersProblem
	case s.IsCutOff:
		unreachable.Message = "it reaches no real server, and not every other checkd"
	case s.MissedServers.Count > 0:
		unreachable.Harm, unreachable.Message = fault.HarmUnproven, servers(s.MissedServers, "answers", "answer")+" only other directors"
	}
	add(unreachable.IsActive(), 0, unreachable)

	invalidFile := fault.InvalidFile(fault.SourceCheckdHealth, "checkd", s.FileError, s.ReloadError)
	add(invalidFile.IsActive(), 0, invalidFile)
	add(s.ReloadError != "", 0, fault.Fault{
		Source: fault.SourceCheckdHealth, Subject: "reload", Impact: "checkd keeps its old configuration",
		Message: "checkd refused a reload: " + s.ReloadError, Remedy: "correct the file and run 'saru reload'",
	})
	add(s.SysctlProblem != "", 0, fault.Fault{
		Source: fault.SourceCheckdHealth, Subject: "sysctls", Impact: "a real server that fails may keep getting clients",
		Message: "checkd " + s.SysctlProblem, Remedy: "let checkd write to /proc/sys/net/ipv4/vs",
	})
	add(s.CheckingProblem != "", retryDelay, fault.Fault{
		Source: fault.SourceCheckdHealth, Subject: "checks", Impact: "a real server that fails may keep getting clients",
		Message: "checkd cannot run some checks: " + s.CheckingProblem, Remedy: "see 'checkd status'",
	})
	add(s.UnverifiedServers.Count > 0, 0, fault.Fault{
		Source: fault.SourceUnverifiedServers, Impact: "a real server that answers wrongly may keep getting clients",
		Message: servers(s.UnverifiedServers, "gets", "get") + " no secret from checkd; " + s.UnverifiedCause, Remedy: checkspec.UnverifiedRemedy,
	})
	add(s.NameProblem != "", retryDelay, fault.Fault{
		Source: fault.SourceCheckdHealth, Subject: "names", Impact: "the list of real servers may be out of date",
		Message: "checkd: " + s.NameProblem, Remedy: "see 'checkd status'",
	})
	add(s.HasPeerWithOtherConfig, peerFaultDelay, fault.Fault{
		Source: fault.SourceCheckdFiles, Impact: "directors may treat clients differently",
		Message: "checkd's configuration differs between directors", Remedy: "run 'saru push' where the file is right, or copy it to all directors and run 'checkd reload'",
	})
	add(s.SilentPeers.Count > 0, peerFaultDelay, fault.Fault{
		Source: fault.SourceCheckdPeers, Impact: "fewer directors confirm the failure of a real server",
		Message: "checkd does not hear the checkd at " + list(s.SilentPeers),
		Remedy:  "start it, or check the firewall, the key and the directors that 'checkd check' lists",
	})
	return all
}
