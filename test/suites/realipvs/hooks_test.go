package realipvs

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/nftables"

	"saru/internal/kernel/nftable"
	"saru/internal/saru/settings"
	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// checkChainsPassed fails unless the clients' packets that IPVS forwards pass just these base chains.
func checkChainsPassed(d *lab.Director, want ...string) error {
	var chains []*nftables.Chain
	if err := d.Do(func() (err error) { chains, err = new(nftables.Conn).ListChains(); return err }); err != nil {
		return err
	}
	var passed []string
	for _, ch := range chains {
		// The families arp and netdev number their hooks otherwise.
		if ch.Hooknum == nil || ch.Table.Family == nftables.TableFamilyARP {
			continue
		}
		// IPVS takes a client's packet at the input hook, and sends it through the output hook
		// (ip_vs_send_or_cont in ip_vs_xmit.c). Only replies under NAT pass the forward hook.
		if nftable.HasHook(ch, nftables.ChainHookForward) {
			continue
		}
		isBehindIPVS := ch.Table.Family != nftables.TableFamilyNetdev && nftable.HasHook(ch, nftables.ChainHookInput) && *ch.Priority >= nftable.BehindIPVS
		if !isBehindIPVS {
			passed = append(passed, ch.Table.Name+" "+ch.Name)
		}
	}
	if slices.Sort(passed); !slices.Equal(passed, want) {
		return fmt.Errorf("on %s forwarded packets pass the chains %q, want %q", d.Name, passed, want)
	}
	return nil
}

// listChainsOfSource returns the chains that syncd needs if it captures from the kernel's sync thread.
func (s *ipvsCluster) listChainsOfSource(d *lab.Director) []string {
	if s.syncdStatus(d).Source == "daemon" {
		return []string{"syncd0 output"}
	}
	return nil
}

func TestRoutedTCPPassesNoChain(t *testing.T) {
	s := newRoutedCluster(t, routedOptions{directors: 2, realServers: 1, ports: []uint16{ipipPort}, bfd: 100 * time.Millisecond, hasOnlyTCP: true})
	for _, d := range s.lab.Directors {
		s.await("no chain is in the way", func() error { return checkChainsPassed(d, s.listChainsOfSource(d)...) })
		if routes := s.runOn(d.Node, "ip", "-4", "route", "show", "table", "local", "proto", "203"); routes != "" {
			t.Errorf("%s validates every source because of:\n%s", d.Name, routes)
		}
	}
	s.assertAlive("without chains", s.openFlows(s.lab.Clients[0], "tcp", 3, s.services(ipipPort)...))
}

func TestClientsPacketsPassOnlyTheChainThatFailsClosed(t *testing.T) {
	need.Long(t)
	s := newIPVSCluster(t, lab.Topology{Name: "hooks", Directors: 2, RealServers: 1, Clients: 1, Services: nameServices[:1]},
		clusterOptions{ownBackend: "auto", resetDelay: settings.AdvisedTCPResetDelay})
	s.awaitAllBucketsServed()
	for _, d := range s.lab.Directors {
		s.eventually("one chain is in the way", func() error {
			return checkChainsPassed(d, append([]string{"saru input"}, s.listChainsOfSource(d)...)...)
		})
	}
}
