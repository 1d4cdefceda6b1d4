package engine

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/syncproto/peer/peertest"
	"saru/test/fixture/sourcetest"
)

// A failureSim has three directors without saru, and clients whose packets reach one of them.
// Clients move, links fail and syncds restart at random.
type trial struct {
	t       *testing.T
	rng     *rand.Rand
	network *peertest.Network
	nodes   []*node
	// restartAt is when each stopped syncd starts again.
	back [3]time.Time
	// cutEndsAt is when two directors hear each other again.
	heals   map[[2]int]time.Time
	clients [200]trialClient
}

type trialClient struct {
	conntable.Connection
	// director is the index of the director that gets the client's packets.
	at   int
	last time.Time
	ends time.Time
}

// Whatever happens, in the end all kernels send each live connection to the real server that
// got its last packet.
func TestLivingConnectionsOutliveRandomTrouble(t *testing.T) {
	seeds := uint64(60)
	if testing.Short() {
		seeds = 6
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := peertest.New(seed)
				tr := &trial{t: t, rng: rand.New(rand.NewPCG(seed, 1)), network: network, nodes: synced(t, network, 3, 0), heals: map[[2]int]time.Time{}}
				network.SetLoss(0.03)
				for _, n := range tr.nodes {
					n.kernel.AddTargets(datagramTarget(realA), datagramTarget(realB))
				}
				time.Sleep(servicesPollInterval + time.Second)
				for i := range tr.clients {
					tr.open(i)
				}
				for end := time.Now().Add(14 * time.Minute); time.Now().Before(end); tr.mend(false) {
					time.Sleep(time.Duration(tr.rng.IntN(3000)) * time.Millisecond)
					for range 8 {
						tr.packet(tr.rng.IntN(len(tr.clients)))
					}
					tr.trouble()
				}
				tr.mend(true)
				time.Sleep(90 * time.Second)
				tr.check()
			})
		})
	}
}

// open makes client i open a connection from its port, to either real server.
func (tr *trial) open(i int) {
	c := &tr.clients[i]
	c.Connection = tcp(i, established, 900*time.Second)
	if tr.rng.IntN(2) == 0 {
		c.Dest = realA
	}
	// Every fourth client uses UDP.
	if i%4 == 3 {
		c.Protocol, c.State, c.Timeout, c.Flags = source.UDP, 0, 300*time.Second, c.Flags|conntable.FlagInactive
	}
	tr.pass(c)
}

// stepClient makes client i send a packet, close its connection or open the next one.
func (tr *trial) packet(i int) {
	c := &tr.clients[i]
	switch what := tr.rng.IntN(8); {
	// Kernels report whole seconds, so the order of two close packets would be unknown.
	case time.Since(c.last) < 2*deadlineTolerance:
	case what == 0 && c.State == established && c.Protocol == source.TCP:
		closes(&c.Connection)
		tr.pass(c)
	case what == 1 && c.State != established && (c.Protocol == source.TCP || time.Since(c.last) > 100*time.Second):
		tr.open(i)
	case time.Now().Before(c.ends):
		tr.pass(c)
	}
}

// sendPacket simulates a packet of c at its director.
func (tr *trial) pass(c *trialClient) {
	c.last = time.Now()
	c.ends = c.last.Add(c.Timeout)
	if n := tr.nodes[c.at]; tr.back[c.at].IsZero() {
		n.capture(c.Connection)
	} else {
		n.kernel.Serve(c.Connection)
	}
}

// maybeFail causes a random failure in one call of twenty.
func (tr *trial) trouble() {
	a, b := tr.rng.IntN(3), tr.rng.IntN(3)
	until := time.Now().Add(time.Duration(1+tr.rng.IntN(200)) * time.Second)
	switch what := tr.rng.IntN(60); {
	case what == 0:
		for i := range tr.clients {
			if tr.clients[i].at == a {
				tr.clients[i].at = b
			}
		}
	case what == 1 && a < b:
		tr.network.SetCut(tr.nodes[a].net, tr.nodes[b].net, true)
		tr.heals[[2]int{a, b}] = until
	case what == 2 && tr.back[a].IsZero():
		tr.nodes[a].stop()
		tr.back[a] = until
	}
}

// endFailures ends the failures whose time is over, or all of them.
func (tr *trial) mend(all bool) {
	for pair, at := range tr.heals {
		if all || time.Now().After(at) {
			tr.network.SetCut(tr.nodes[pair[0]].net, tr.nodes[pair[1]].net, false)
			delete(tr.heals, pair)
		}
	}
	for i, at := range tr.back {
		if !at.IsZero() && (all || time.Now().After(at)) {
			// Half of the restarts have a slow startup scan.
			tr.nodes[i].kernel.WithLock(func(k *sourcetest.Kernel) { k.SliceDelay = time.Duration(tr.rng.IntN(2)*8) * time.Second })
			tr.nodes[i] = start(tr.t, tr.network, i+1, tr.nodes[i].kernel)
			tr.back[i] = time.Time{}
		}
	}
}

func (tr *trial) check() {
	for i := range tr.clients {
		c := &tr.clients[i]
		if time.Until(c.ends) < 20*time.Second {
			continue
		}
		for _, n := range tr.nodes {
			if e, ok := n.kernel.Entry(c.Key); !ok || e.Dest != c.Dest || e.State != c.State {
				tr.t.Errorf("client %d, at d%d: the kernel of %s has %v, state %d to %v; want state %d to %v", i, c.at+1, n.node, ok, e.State, e.Dest, c.State, c.Dest)
			}
		}
	}
}
