package local

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/internal/saru/fault"
)

const (
	losesConnections = "a failover would lose connections"
	// maxPeerLag is how long a peer's datagram may be missing. A repair takes milliseconds.
	maxPeerLag = time.Second
	// refusedReloadPrefix begins syncd's warning of a refused reload. The reason follows it.
	refusedReloadPrefix = "the last reload was refused, and the old configuration stays in force: "
	// lostOnLoopback is in the reason of a syncd of any release whose records do not reach the
	// kernel's backup thread.
	lostOnLoopback   = "did not arrive over lo"
	seeFirewallRules = "'saru check --firewall nft' prints the rules"
)

// syncdStatus is the part of syncd's status that saru reads. Earlier releases lack some of the fields.
type syncdStatus struct {
	Synced   bool        `json:"synced"`
	Degraded string      `json:"degraded"`
	Peers    []syncdPeer `json:"peers"`
	Warnings []string    `json:"warnings"`
	// RestartKeys is new in version 0.3.0.
	RestartKeys []string `json:"needs_restart"`
	// HearsNoPeer is set if peers are known or listed, and none is up.
	HearsNoPeer bool `json:"hears_no_peer"`
	// Legacy is set if syncd also mirrors to directors that run the kernel's sync daemon.
	Legacy *struct{} `json:"legacy"`
}

type syncdPeer struct {
	Name  string   `json:"name"`
	State string   `json:"state"`
	LagMS float64  `json:"lag_ms"`
	Drift []string `json:"drift"`
}

func (p *syncdPeer) isLive() bool { return p.State != "silent" }

func (st *syncdStatus) countLivePeers() (n int) {
	for i := range st.Peers {
		if st.Peers[i].isLive() {
			n++
		}
	}
	return n
}

func (st *syncdStatus) hearsPeer(name string) bool {
	return slices.ContainsFunc(st.Peers, func(p syncdPeer) bool { return p.Name == name && p.isLive() })
}

// missesDirector reports whether syncd hears fewer directors than saru. Those that run the kernel's
// sync daemon are no peers, so beside them only a silent peer counts.
func (st *syncdStatus) missesDirector(others OtherDirectors) bool {
	live := st.countLivePeers()
	return live < others.Count && (st.Legacy == nil || live < len(st.Peers))
}

// findSyncdFaults words syncd's status as faults. A silent peer counts only if syncd hears
// fewer directors than saru, because otherwise the whole director is missing, or was removed.
// In mode routed each one counts.
func findSyncdFaults(st *syncdStatus, ipvsAddrs []netip.Prefix, others OtherDirectors) (all []finding) {
	if st.Degraded != "" {
		f := fault.Fault{
			Source: fault.SourceSyncdHealth, Effect: fault.EffectDegrade, DegradeKind: fault.DegradeIfPersistent,
			Impact: losesConnections, Message: "syncd: " + st.Degraded,
		}
		if strings.Contains(st.Degraded, lostOnLoopback) {
			f.Message = "syncd cannot put the other directors' connections into IPVS: its packets to UDP port 8848 on lo are dropped"
			f.Remedy = "let the firewall there accept them; " + seeFirewallRules
		}
		all = append(all, finding{Fault: f})
	}
	for _, warning := range st.Warnings {
		if reason, isRefused := strings.CutPrefix(warning, refusedReloadPrefix); isRefused {
			all = append(all, finding{Fault: fault.Fault{
				Source: fault.SourceSyncdHealth, Subject: "reload", Impact: "syncd keeps its old configuration",
				Message: "syncd refused a reload: " + reason, Remedy: "correct the file and run 'saru reload'",
			}})
		}
	}
	if len(ipvsAddrs) == 0 {
		return all
	}
	var silent, behind, lacked []string
	for _, p := range st.Peers {
		if !p.isLive() {
			silent = append(silent, p.Name)
			continue
		}
		if p.State == "pulling" || p.LagMS > float64(maxPeerLag.Milliseconds()) {
			behind = append(behind, p.Name)
		}
		lacked = append(lacked, p.servicesLackedHere(ipvsAddrs)...)
	}
	warn := func(source fault.Source, message, remedy string) {
		all = append(all, finding{fault.Fault{Source: source, Impact: losesConnections, Message: message, Remedy: remedy}, peerFaultDelay})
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
			"start it, or check the firewall, the key and the directors that 'syncd check' lists; "+seeFirewallRules+" for its port")
	}
	// A stale table may still have services that the operator has removed.
	slices.Sort(lacked)
	if len(lacked) > 0 && !others.MayHaveStaleTables {
		lacked = slices.Compact(lacked)
		all = append(all, finding{Fault: fault.Fault{
			Source: fault.SourceServices, Subject: "lacked", Effect: fault.EffectDegrade, FailsClients: true,
			Impact:  "its clients of " + fault.List(lacked, len(lacked)) + " get no answer",
			Message: "IPVS lacks services that another director has", Remedy: "configure the same services on all directors",
		}})
	}
	return all
}

// servicesLackedHere returns the services of the given addresses that only the peer has. syncd
// words such a difference as "10.9.0.100:80/tcp: only on d2".
func (p *syncdPeer) servicesLackedHere(addrs []netip.Prefix) (services []string) {
	for _, line := range p.Drift {
		name, isLacked := strings.CutSuffix(line, ": only on "+p.Name)
		address, protocol, _ := strings.Cut(name, "/")
		at, err := netip.ParseAddrPort(address)
		// The line of a real server goes on with " to " and its address.
		if isLacked && err == nil && !strings.Contains(protocol, " ") && slices.ContainsFunc(addrs, func(v netip.Prefix) bool { return v.Contains(at.Addr()) }) {
			services = append(services, protocol+" "+address)
		}
	}
	return services
}
