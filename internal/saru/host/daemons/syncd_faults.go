package daemons

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/internal/saru/fault"
	syncdapi "saru/internal/syncd/api"
	"saru/syncproto/peer"
)

const (
	losesConnections = "a failover would lose connections"
	// maxPeerLag is how long a peer's datagram may be missing. A repair takes milliseconds.
	maxPeerLag       = time.Second
	seeFirewallRules = "'saru check --firewall nft' prints the rules"
)

// syncdStatus is syncd's status, with the questions that saru asks of it.
type syncdStatus syncdapi.Status

func isLive(p *peer.PeerStatus) bool { return p.State != "silent" }

func (st *syncdStatus) countLivePeers() (n int) {
	for i := range st.Peers {
		if isLive(&st.Peers[i]) {
			n++
		}
	}
	return n
}

func (st *syncdStatus) hearsPeer(name string) bool {
	return slices.ContainsFunc(st.Peers, func(p peer.PeerStatus) bool { return p.Name == name && isLive(&p) })
}

// missesDirector reports whether syncd hears fewer directors than saru. Those that run the kernel's
// sync daemon are no peers, so beside them only a silent peer counts.
func (st *syncdStatus) missesDirector(others OtherDirectors) bool {
	live := st.countLivePeers()
	speaksLegacy := st.Legacy != nil && !st.Legacy.IsClosed
	return live < others.Count && (!speaksLegacy || live < len(st.Peers))
}

// findSyncdFaults words syncd's status as faults. A silent peer counts only if syncd hears
// fewer directors than saru, because otherwise the whole director is missing, or was removed.
// In mode routed each one counts.
func findSyncdFaults(st *syncdStatus, ipvsAddrs []netip.Prefix, others OtherDirectors) (all []finding) {
	if st.DegradedReason != "" {
		f := fault.Fault{
			Source: fault.SourceSyncdHealth, Harm: fault.HarmPassing,
			Impact: losesConnections, Message: "syncd: " + st.DegradedReason,
		}
		if st.IsCatchingUp {
			// A move would take the load along, and end the connections that were not mirrored.
			f.Harm = fault.HarmUnproven
		}
		if st.IsLoopbackBlocked {
			f.Message = "syncd cannot put the other directors' connections into IPVS: its packets to UDP port 8848 on lo are dropped"
			f.Remedy = "let the firewall there accept them; " + seeFirewallRules
		}
		all = append(all, finding{Fault: f})
	}
	if f := fault.InvalidFile(fault.SourceSyncdHealth, "syncd", st.FileError, st.ReloadError); f.IsActive() {
		all = append(all, finding{Fault: f})
	}
	if st.ReloadError != "" {
		all = append(all, finding{
			Source: fault.SourceSyncdHealth, Subject: "reload", Impact: "syncd keeps its old configuration",
			Message: "syncd refused a reload: " + st.ReloadError, Remedy: "correct the file and run 'saru reload'",
		})
	}
	if len(ipvsAddrs) == 0 {
		return all
	}
	// The load would follow the clients to any other director, so overload moves none.
	if st.IsShedding {
		all = append(all, finding{
			Source: fault.SourceSyncdHealth, Subject: "full", Impact: losesConnections,
			Message: "syncd's mirror is full", Remedy: "raise kernel.limit in syncd.toml and restart syncd, or shorten the timeouts of IPVS",
		})
	}
	if st.HasBacklog {
		all = append(all, finding{
			Source: fault.SourceSyncdHealth, Subject: "backlog", Impact: losesConnections,
			Message: "syncd cannot keep up with the connections", Remedy: "look for a lack of CPU or bandwidth if this lasts",
		})
	}
	var silent, behind, lacked []string
	for _, p := range st.Peers {
		if !isLive(&p) {
			silent = append(silent, p.Name)
			continue
		}
		if p.State == "pulling" || p.LagMS > float64(maxPeerLag.Milliseconds()) {
			behind = append(behind, p.Name)
		}
		lacked = append(lacked, selectServices(p.OnlyThere, ipvsAddrs)...)
	}
	warn := func(source fault.Source, message, remedy string, about ...string) {
		all = append(all, finding{fault.Fault{Source: source, Impact: losesConnections, Message: message, Remedy: remedy, About: fault.NewNames(about...)}, peerFaultDelay})
	}
	switch {
	case !st.Synced:
		warn(fault.SourceSyncd, "syncd does not have all connections yet", "see 'syncd status' if this lasts")
	case len(behind) > 0:
		warn(fault.SourceSyncd, "syncd lags behind "+fault.List(behind, len(behind)), "see 'syncd status', and look for packet loss or overload")
	}
	if st.missesDirector(others) || others.MayBeInOtherClusters && len(silent) > 0 {
		who := "some director"
		if len(silent) > 0 {
			who = fault.List(silent, len(silent))
		}
		warn(fault.SourceSyncdPeers, "syncd does not hear the syncd of "+who,
			"start it, or check the firewall, the key and the directors that 'syncd check' lists; "+seeFirewallRules+" for its port", fault.SelectListed(silent, len(silent))...)
	}
	// A stale table may still have services that the operator has removed.
	slices.Sort(lacked)
	if len(lacked) > 0 && !others.MayHaveStaleTables {
		lacked = slices.Compact(lacked)
		all = append(all, finding{
			Source: fault.SourceServices, Subject: fault.SubjectLackedServices, Harm: fault.HarmLasting, FailsClients: true, About: fault.ListServiceAddrs(lacked, len(lacked)),
			Impact:  "its clients of " + fault.List(lacked, len(lacked)) + " get no answer",
			Message: "IPVS lacks services that another director has", Remedy: "configure the same services on all directors",
		})
	}
	return all
}

// selectServices returns the services of the given addresses among the items of syncd's protocol.
// A service is named like "10.9.0.100:80/tcp", and the name of a real server goes on after a space.
func selectServices(items []string, addrs []netip.Prefix) (services []string) {
	for _, name := range items {
		address, protocol, _ := strings.Cut(name, "/")
		at, err := netip.ParseAddrPort(address)
		if err == nil && !strings.Contains(protocol, " ") && slices.ContainsFunc(addrs, func(v netip.Prefix) bool { return v.Contains(at.Addr()) }) {
			services = append(services, protocol+" "+address)
		}
	}
	return services
}
