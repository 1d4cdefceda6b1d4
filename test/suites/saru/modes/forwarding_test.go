package modes

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// failedProbeTime is how long clients may fail through a director, by docs/failover.md.
const failedProbeTime = 6 * time.Second

// A filteringSwitch is a cluster in mode forward whose switch can filter sources.
type filteringSwitch struct{ *sarulab.ProbedCluster }

func newFilteringSwitch(t *testing.T, o sarulab.ProbedOptions) filteringSwitch {
	o.ShareKeys += "\n" + sarulab.ForwardModeKey
	return filteringSwitch{sarulab.NewProbedCluster(t, o)}
}

// filterSources lets these directors' ports pass only their own addresses and the virtual IP as
// sources, as IP source guard does.
func (s filteringSwitch) filterSources(at ...*sarulab.Node) {
	var chains strings.Builder
	for _, n := range at {
		own6 := "2001:db8:9::" + strings.TrimPrefix(n.Addr, "10.9.0.")
		fmt.Fprintf(&chains, "chain %s { type filter hook ingress device %[1]q priority 0 ; ip saddr != { %s, %s } drop ; ip6 saddr != { %s, %s, ::, fe80::/10 } drop ; } ; ",
			n.Name, n.Addr, sarulab.VIP4, own6, sarulab.VIP6)
	}
	s.RunIn(s.SwitchNS, "nft add table netdev switch { "+chains.String()+"}")
}

// awaitServedWithin fails the test unless all clients are served again in time.
func (s filteringSwitch) awaitServedWithin(limit time.Duration) {
	s.Helper()
	began := time.Now()
	if sarulab.Emulated {
		limit = sarulab.Pace.Timeout
	}
	s.EventuallyWithin(limit, "all clients are served", s.FindUnservedClient)
	s.Logf("all clients are served after %v", time.Since(began).Round(100*time.Millisecond))
}

// checkServedFor fails the test if a client fails within that time. A connection may repeat
// no SYN, apart from the few that a move of buckets can hit.
func (s filteringSwitch) checkServedFor(d time.Duration) {
	s.Helper()
	failures := 0
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if s.FindUnservedClient() != "" {
			failures++
		}
	}
	if failures > 1 {
		s.Errorf("%d connections failed", failures)
	}
}

func (s filteringSwitch) listOthers(n *sarulab.Node) []*sarulab.Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(o *sarulab.Node) bool { return o == n })
}

func blameOf(master *sarulab.Node) string { return "the master " + master.Name + " does not pass" }

func TestMasterThatCannotForwardServesAllClients(t *testing.T) {
	for name, o := range map[string]sarulab.ProbedOptions{
		"IPv4":     {Routed: true},
		"IPv6":     {IPv6: true, Directors: 3},
		"nftables": {ShareKeys: `backend = "nftables"`},
		"nfqueue":  {ShareKeys: sarulab.NfqueueKey},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "IPv4" {
				need.LongCase(t)
			}
			t.Parallel()
			s := newFilteringSwitch(t, o)
			master, other := s.StartAndAwaitProbes()
			s.CheckStaysHealthy(3 * time.Second)
			s.filterSources(master)
			s.awaitServedWithin(failedProbeTime)
			other.AwaitLANFault(blameOf(master))
			s.AwaitHealthTextEverywhere(1, blameOf(master))
			s.checkServedFor(8 * time.Second)
			s.StopDropping()
			s.AwaitBuckets("all share again", s.IsEvenlyShared)
			s.AwaitHealthEverywhere(verdict.Healthy)
			s.awaitServedWithin(time.Second)
		})
	}
}

// The directors' own addresses pass this filter, so a probe must return with another source.
func TestMasterBehindFilterForItsSubnetServesAllClients(t *testing.T) {
	t.Parallel()
	s := newFilteringSwitch(t, sarulab.ProbedOptions{Routed: true})
	master, other := s.StartAndAwaitProbes()
	s.DropAtSwitch("ingress", "ip saddr != 10.9.0.0/24", s.Nodes...)
	s.awaitServedWithin(failedProbeTime)
	other.AwaitLANFault(blameOf(master))
	s.checkServedFor(2 * time.Second)
	s.StopDropping()
	s.Eventually("the cluster is healthy", func() string {
		st, err := master.Status()
		s.Must(err)
		health := st.Health()
		if health.Level == api.ClientsUnserved {
			t.Fatalf("the repair raises an alarm: %s", health.Reason)
		}
		if !sarulab.IsHealthy(st) {
			return health.Reason
		}
		return ""
	})
}

func TestRemedyNamesPortOfDroppedProbe(t *testing.T) {
	need.Long(t)
	t.Parallel()
	s := newFilteringSwitch(t, sarulab.ProbedOptions{})
	master, other := s.StartAndAwaitProbes()
	s.DropAtSwitch("egress", "tcp dport 9 tcp flags == rst", master)
	other.AwaitLANFault(blameOf(master))
	other.AwaitStatusText("TCP port 9")
	s.awaitServedWithin(time.Second)
}

// The cluster then works like VRRP: whoever gets the packets serves everybody.
func TestClusterServesWhereAllPortsFilterSources(t *testing.T) {
	s := newFilteringSwitch(t, sarulab.ProbedOptions{Directors: 3})
	d1, d2, d3 := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	s.filterSources(s.Nodes...)
	d1.Start()
	s.awaitServedWithin(sarulab.Pace.Timeout)
	// A director that starts, or returns from a drain, takes no clients that would not reach it.
	d2.Start()
	s.checkServedFor(3 * time.Second)
	d3.Start()
	s.checkServedFor(3 * time.Second)
	d2.AwaitLANFault(blameOf(d1))
	d3.AwaitLANFault(blameOf(d1))

	s.Drain(d1)
	s.checkServedFor(time.Second)
	s.Must(d1.Command("undrain"))
	s.checkServedFor(3 * time.Second)
	d1.AwaitLANFault(blameOf(d2))

	d2.SetLink(false)
	s.awaitServedWithin(2 * time.Second)
	s.checkServedFor(2 * time.Second)

	// The only other director has no clients, so nothing shows yet that it is better.
	d3.BlockVIP("")
	s.awaitServedWithin(2 * failedProbeTime)
}

func TestNextMasterThatCannotForwardServesAllClients(t *testing.T) {
	need.Long(t)
	s := newFilteringSwitch(t, sarulab.ProbedOptions{Directors: 3})
	master, _ := s.StartAndAwaitProbes()
	s.filterSources(s.listOthers(master)...)
	// Only the master forwards, so the other ports' filters must move nothing.
	s.CheckStaysHealthy(failedProbeTime)
	master.SetLink(false)
	time.Sleep(2 * sarulab.Pace.Lease)
	s.awaitServedWithin(failedProbeTime)
}

// With direct routing, the filter also keeps the master from its real servers.
func TestFilteredMasterOfIPVSLosesTheLead(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	s := newFilteringSwitch(t, sarulab.ProbedOptions{Method: "-g"})
	master, other := s.StartAndAwaitProbes()
	s.filterSources(master)
	s.AwaitBuckets("the other director serves", func(open map[string]int) bool { return open[other.Name] > 0 && open[master.Name] == 0 })
	s.awaitServedWithin(failedProbeTime)
}

func TestClientsAreServedBehindFilterBesideRelease(t *testing.T) {
	for _, masterName := range []string{"released master", "new master"} {
		t.Run(masterName, func(t *testing.T) {
			need.LongCase(t)
			t.Parallel()
			s := newFilteringSwitch(t, sarulab.ProbedOptions{})
			old, today := s.Nodes[0], s.Nodes[1]
			starts := []func(){func() { old.StartRelease(released.Newest) }, today.Start}
			if masterName == "new master" {
				slices.Reverse(starts)
			}
			for i, start := range starts {
				start()
				s.AwaitBuckets("started", s.SharedBy(i+1))
			}
			s.CheckStaysHealthy(failedProbeTime)
			s.filterSources(s.Nodes...)
			// The release keeps its clients, so it must first get the lead.
			s.awaitServedWithin(2 * failedProbeTime)
			today.AwaitStatusText(blameOf(old))
			s.checkServedFor(5 * time.Second)
			s.StopDropping()
			s.AwaitBuckets("both share again", s.IsEvenlyShared)
		})
	}
}

// Neither a master that stalls within the lease nor one that loses half of what it forwards may get the others' clients.
func TestDirectorKeepsItsClientsWhileSomeAreForwarded(t *testing.T) {
	s := newFilteringSwitch(t, sarulab.ProbedOptions{})
	for _, n := range s.Nodes {
		n.SetKeys(`timing.lease = "3.4s"`)
	}
	master, other := s.Nodes[0], s.Nodes[1]
	master.Start()
	s.AwaitBuckets("one serves", s.SharedBy(1))
	// The master hears nothing of a director that listens at its start.
	other.Start()
	s.AwaitBuckets("both share", s.IsEvenlyShared)
	if other.CountLogText(blameOf(master)) > 0 {
		t.Error("the master was blamed at the start")
	}
	checkShareStays := func(d time.Duration) {
		t.Helper()
		for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(sarulab.Pace.PollInterval) {
			st, err := other.Status()
			s.Must(err)
			if st.Share.OpenBuckets != st.Share.TotalBuckets/2 {
				t.Fatalf("%s has %d buckets", other.Name, st.Share.OpenBuckets)
			}
		}
	}
	s.DropAtSwitch("ingress", fmt.Sprintf("ip daddr %s ip saddr != %s numgen random mod 2 == 0", sarulab.VIP4, master.Addr), master)
	checkShareStays(failedProbeTime)
	s.StopDropping()
	master.Signal(syscall.SIGSTOP)
	s.DropAtSwitch("ingress", "", master)
	checkShareStays(2300 * time.Millisecond)
	s.StopDropping()
	master.Signal(syscall.SIGCONT)
	checkShareStays(3 * time.Second)
}
