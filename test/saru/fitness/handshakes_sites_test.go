package main

import (
	"fmt"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/need"
	"saru/test/testnet"
)

func TestOwnContainerDoesNotExcuseAnUnreachableOwner(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newRemoteClientLab(t, 2, ownerKeys)
	d1, container := l.nodes[0], l.newNS()
	l.editConfig(fmt.Sprintf(", '%s/64'", vip6), "")
	testnet.AddVeth(t, testnet.Handle(t, d1.ns), "docker0", container, "eth0")
	testnet.LinkUp(t, testnet.Handle(t, d1.ns), "docker0", "172.17.0.1/16")
	testnet.LinkUp(t, testnet.Handle(t, container), "eth0", "172.17.0.2/16")
	l.run(container, "ip route add default via 172.17.0.1")
	l.startHealthy()
	l.keepCalling(container, "", vip4, 80)
	d1.await(hasAnsweredClients, answersClients)
	l.must(d1.sh(addRule("input", "iif eth0 tcp dport 80 drop")))
	l.keepCalling(l.host, remoteClient4, vip4, 80)
	l.awaitBuckets("the standby takes over", servedWithout(d1))
}

func TestClientsAreEvidenceWithIPVS(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.Long(t)
	// TestUnansweredClientsAreReportedInAllModes shows this natively, and
	// TestPushUndoesServiceChangeThatFailsClients with IPVS.
	need.Variation(t)
	for name, options := range map[string]graySiteOptions{
		"NAT, flood":           {method: "-m"},
		"tunnel, forward":      {method: "-i", shareKeys: forwardModeKey},
		"direct, single, IPv6": {method: "-g", ipv6: true, shareKeys: "mode = 'single'\nprefer = ['d1']"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newGraySite(t, options)
			d1, d2 := s.nodes[0], s.nodes[1]
			source := "ip saddr "
			if options.ipv6 {
				source = "ip6 saddr "
			}
			d1.start()
			d2.start()
			d2.await(isHealthy, answersClients)
			s.keepCalling(s.client, "", s.addrs.vip, 80)
			s.checkVerdictStays(8*time.Second, verdict.Healthy)
			s.checkUnansweredClientsAreReported(addRule("input", source+s.addrs.client+" tcp dport 80 drop"), deleteRule)

			s.checkVerdictStays(3*time.Second, verdict.Healthy)
			s.must(d1.sh(addRule("input", source+"!= "+s.addrs.client+" tcp dport 80 drop")))
			s.checkClientsStay(10 * time.Second)
			d2.awaitVerdict(verdict.Degraded, "probes_blocked d1")
		})
	}
}
