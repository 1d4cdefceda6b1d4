package keepalived

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/test/lib/ambient"
	"saru/test/lib/cluster"
	"saru/test/lib/lab"
	"saru/test/lib/labtest"
	"saru/test/lib/testnet"
)

const (
	// defaultLease is that of a file without timing.lease.
	defaultLease = 300 * time.Millisecond
	// neighborNode and witnessNode are further hosts on the LAN.
	neighborNode, witnessNode = "c4", "c5"
)

// A setup is a pair that 'saru init' makes for a proxy, and what the operator changes in its files.
type setup struct {
	mode       string
	hasWitness bool
	// hasDefaultLease removes the lease that 'saru init' writes for a proxy. Directors with IPVS run so.
	hasDefaultLease bool
}

var (
	singlePair       = setup{mode: "single"}
	forwardPair      = setup{mode: "forward"}
	pairWithWitness  = setup{mode: "single", hasWitness: true}
	quickSinglePair  = setup{mode: "single", hasDefaultLease: true}
	quickForwardPair = setup{mode: "forward", hasDefaultLease: true}
	spreadPair       = setup{mode: "spread"}
	quickSpreadPair  = setup{mode: "spread", hasDefaultLease: true}
)

// nextHops take the far client to both directors in mode spread. The near one reaches only one.
var nextHops = ambient.ListNextHops(2)

func (s setup) String() string {
	switch {
	case s.hasWitness:
		return s.mode + "+witness"
	case s.hasDefaultLease:
		return fmt.Sprint(s.mode, "+", defaultLease)
	}
	return s.mode
}

// listSetups returns the setups that meet a kind. A witness joins where the event touches the votes.
func listSetups(kind ambient.Kind) []setup {
	switch kind {
	case ambient.QueuesFill, ambient.TrunkFlaps, ambient.PingNodeAdded:
		return []setup{singlePair, forwardPair, spreadPair, pairWithWitness, quickSinglePair, quickForwardPair, quickSpreadPair}
	case ambient.DaemonStallsOften, ambient.DirectorsPause:
		return []setup{singlePair, forwardPair, spreadPair, pairWithWitness, quickForwardPair, quickSpreadPair}
	case ambient.DirectorsSplit, ambient.VotersRestart:
		// In mode forward a daemon that stops has clients, and a split leaves open connections on the side that the router does not use.
		// In mode spread the far client has connections on both sides, whose next hops they swap.
		return []setup{singlePair, pairWithWitness}
	case ambient.RouterDiesWithOwner, ambient.RouterDiesWithStandby, ambient.StrangersWithoutStandby,
		ambient.SwitchPauses, ambient.SwitchRestarts, ambient.SwitchStutters, ambient.TrunkDropsInbound, ambient.TrunkDropsOutbound,
		ambient.MachinePauses, ambient.DaemonStallsOnce,
		ambient.FirewallsReload, ambient.OverloadConntrackFull, ambient.OwnerChangesMAC:
		return []setup{singlePair, forwardPair, spreadPair, pairWithWitness}
	}
	return []setup{singlePair, forwardPair, spreadPair}
}

// newAmbientSites returns a usual pair of keepalived, and the case's setup for the same address.
// A second LAN is saru's own network.
func newAmbientSites(t *testing.T, program string, c ambientCase) [2]*site {
	traits := c.event.Kind.Traits()
	topology := withRouter
	if traits.NeedsTrunk || c.hasWitness {
		topology.Clients += 2
	}
	first, second := "10.9.0.2", "10.9.0.3"
	if traits.NeedsSecondLAN {
		topology.Networks = []lab.Network{secondLAN}
		first, second = "10.9.1.2", "10.9.1.3"
	}
	candidate := &saru{program: program, hasWitness: c.hasWitness}
	candidate.initFlags = []string{"--address", fmt.Sprint(vip, ":", answerPort), "--target", "local", "--mode", c.mode, "--sticky=false", "--peers", second}
	if c.mode == "single" {
		candidate.initFlags = append(candidate.initFlags, "--prefer", first)
		// The control preempts too.
		candidate.edits = []string{"share.failback = true"}
	}
	if c.hasDefaultLease {
		candidate.edits = append(candidate.edits, "timing.lease =")
	}
	if c.mode == "spread" {
		candidate.initFlags = append(candidate.initFlags, "--next_hops", strings.Join(nextHops, ","))
	}
	sc := pair(block("global_defs", "router_id director"), preferD1, "advert_int 1")
	sc.atBoot = addRoute
	sites := newSites(t, topology, &sc, candidate)
	if c.mode == "spread" {
		labtest.Must(t, ambient.RouteThroughNextHops(sites[1].node("c2"), netip.MustParseAddr(vip), nextHops))
	}
	if traits.NeedsTrunk {
		for _, s := range sites {
			labtest.Must(t, s.lab.AddTrunk(s.directors[ambient.Standby].Node, s.node(neighborNode)))
		}
	}
	return sites
}

var leaseLine = regexp.MustCompile(`(?m)^lease *= "(.*)"`)

// readLease returns the lease in d1's file of saru. A site without that file has the default.
func (s *site) readLease() time.Duration {
	text, _ := os.ReadFile(filepath.Join(s.directors[0].Dir, "saru.toml"))
	match := leaseLine.FindSubmatch(text)
	if match == nil {
		return defaultLease
	}
	lease, err := time.ParseDuration(string(match[1]))
	labtest.Must(s.t, err)
	return lease
}

// A witness is a third machine of a site, whose saru only votes.
type witness struct {
	*cluster.Director
	t      *testing.T
	daemon *lab.Process
}

// addWitness changes d1's file and starts a witness, as docs/operating.md says.
func (p *saru) addWitness(s *site) {
	d1 := p.directors[0]
	w := &witness{Director: cluster.New([]*lab.Director{{Node: s.node(witnessNode)}}, d1.BinDir)[0], t: s.t}
	join := slices.Concat([]netip.Addr{d1.Addr}, d1.Peers(), []netip.Addr{w.Addr})
	majority := fmt.Sprintf("[cluster]\njoin = %s\nquorum = 'majority'\nvoters = ['d1', 'd2', 'w1']", cluster.List(join))
	labtest.Must(s.t, d1.Set("saru", majority))
	own := fmt.Sprintf("[cluster]\nrole = 'witness'\nbind = 'auto'\nkey_file = %q\n[timing]\nlease = '%v'", p.directors.KeyFile(), s.readLease())
	labtest.Must(s.t, w.WriteFile("saru.toml", cluster.SetKeys(own, majority)))
	labtest.Must(s.t, w.SetHostname("w1"))
	w.start()
	s.witness = w
}

func (w *witness) start() {
	var err error
	w.daemon, err = w.Start(w.t.Context(), "daemon", w.Command("saru", "run"), lab.Options{})
	labtest.Must(w.t, err)
	awaitSaru(w.t, w.daemon)
}

func (w *witness) restart() error {
	err := w.daemon.Terminate(time.Minute)
	w.start()
	return err
}

// awaitSaru waits until a daemon answers at its control socket.
func awaitSaru(t *testing.T, daemon *lab.Process) {
	testnet.Await(t, "the control socket of saru", func() bool {
		var status struct{}
		return connectToSaru(daemon).Get(t.Context(), "/status", &status) == nil
	})
}
