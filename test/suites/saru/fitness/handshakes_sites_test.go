package fitness

import (
	"fmt"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
	"saru/test/lib/testnet"
)

func TestOwnContainerDoesNotExcuseAnUnreachableOwner(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.NewRemoteClientLAN(t, 2, sarulab.OwnerKeys)
	d1, container := l.Nodes[0], l.NewNS()
	l.EditConfig(fmt.Sprintf(", '%s/64'", sarulab.VIP6), "")
	testnet.AddVeth(t, testnet.Handle(t, d1.NS), "docker0", container, "eth0")
	testnet.LinkUp(t, testnet.Handle(t, d1.NS), "docker0", "172.17.0.1/16")
	testnet.LinkUp(t, testnet.Handle(t, container), "eth0", "172.17.0.2/16")
	l.RunIn(container, "ip route add default via 172.17.0.1")
	l.StartHealthy()
	l.KeepCalling(container, "", sarulab.VIP4, 80)
	d1.Await(sarulab.AnswersClients)
	l.Must(d1.Sh(sarulab.AddRule("input", "iif eth0 tcp dport 80 drop")))
	l.KeepCalling(l.Host, sarulab.RemoteClient4, sarulab.VIP4, 80)
	l.AwaitBuckets("the standby takes over", sarulab.ServedWithout(d1))
}

func TestClientsAreEvidenceWithIPVS(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.Long(t)
	// TestUnansweredClientsAreReportedInAllModes shows this natively, and
	// TestPushUndoesServiceChangeThatFailsClients with IPVS.
	need.Variation(t)
	for name, options := range map[string]sarulab.ProbedOptions{
		"NAT, flood":           {Method: "-m"},
		"tunnel, forward":      {Method: "-i"},
		"direct, single, IPv6": {Method: "-g", IPv6: true, ShareKeys: "mode = 'single'\nprefer = ['d1']"},
	} {
		t.Run(name, func(t *testing.T) {
			s := sarulab.NewProbedCluster(t, options)
			d1, d2 := s.Nodes[0], s.Nodes[1]
			source := "ip saddr "
			if options.IPv6 {
				source = "ip6 saddr "
			}
			d1.Start()
			d2.Start()
			d2.Await(sarulab.IsHealthy, sarulab.AnswersClients)
			s.KeepCalling(s.Client, "", s.Addrs.VIP, 80)
			s.CheckVerdictStays(8*time.Second, verdict.Healthy)
			checkUnansweredClientsAreReported(s.Lab, sarulab.AddRule("input", source+s.Addrs.Client+" tcp dport 80 drop"), deleteRule)

			s.CheckVerdictStays(3*time.Second, verdict.Healthy)
			s.Must(d1.Sh(sarulab.AddRule("input", source+"!= "+s.Addrs.Client+" tcp dport 80 drop")))
			checkClientsStay(s.Lab, 10*time.Second)
			d2.AwaitVerdict(verdict.Degraded, "probes_blocked d1")
		})
	}
}
