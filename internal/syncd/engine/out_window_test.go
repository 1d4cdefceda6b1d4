package engine

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/ipvs/usersync"
	"saru/syncproto/peer/peertest"
	"saru/test/lib/fixture/sourcetest"
)

// quietLatency is the time within which a peer has a quiet director's connection.
const quietLatency = sendBatchWindow + time.Millisecond

func TestQuietDirectorAnnouncesEveryConnectionAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := startBusyPair(t, 1)
		for i := range 200 {
			conns := []*clientConn{a.open().establish().close(true)}
			for i%100 == 99 && len(conns) < 20 {
				conns = append(conns, a.open())
			}
			time.Sleep(quietLatency)
			if n := b.countKnown(conns...); n != len(conns) {
				t.Fatalf("the peer has %d of %d connections after %v", n, len(conns), quietLatency)
			}
			time.Sleep(10*time.Millisecond - quietLatency)
		}
	})
}

func TestBriefConnectionsCostNoRecordThenOrLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, network := startBusyPair(t, 2)
		a.getBusy(t)
		before, polls := a.Status(), a.source.polls.Load()
		conns := a.runBriefConns(time.Second)
		if polls = a.source.polls.Load() - polls; polls > 51 {
			t.Errorf("the events were read %d times in a second", polls)
		}
		check := func(when string, a *busyNode) {
			t.Helper()
			for _, c := range conns {
				if a.HasEntry(c.Key) || b.HasEntry(c.Key) {
					t.Fatalf("%s a mirror has %v", when, c.Key)
				}
			}
		}
		time.Sleep(30 * time.Second)
		check("after some audits", a)
		now := a.Status()
		if now.Sent.Records != before.Sent.Records || now.Window.BriefConns < before.Window.BriefConns+1000 || now.Window.LengthMS != 0 {
			t.Errorf("before: %+v, %+v; after: %+v, %+v", before.Sent, before.Window, now.Sent, now.Window)
		}
		if n := a.source.closedEntriesRead.Load(); n > 0 || now.Audit.Passes == before.Audit.Passes {
			t.Errorf("the audit read %d closed entries: %+v", n, now.Audit)
		}
		if p := b.peerStatus(t, "d1"); p.DigestEqual == nil || !*p.DigestEqual || p.Repairs > 0 {
			t.Errorf("the tables differ: %+v", p)
		}

		table := fakeTable{}
		for _, c := range conns {
			table.put(a.newEvent(usersync.KindNone, c.Connection))
		}
		_, err := a.Reconcile(table, false)
		must(t, err)
		check("after Reconcile", a)

		a.crash(network, b)
		a = startBusyNode(t, network, 1, a.kernel)
		time.Sleep(30 * time.Second)
		check("after a restart", a)
	})
}

// crash stops n, and lets none of its last datagrams reach the peer.
func (n *busyNode) crash(network *peertest.Network, peer *node) {
	network.SetCut(n.net, peer.net, true)
	n.stop()
	network.SetCut(n.net, peer.net, false)
}

// Whatever the load and the lifetimes, a power cut loses only what the documentation says.
func TestPeerHasEachLivingConnectionWithinMaxDelay(t *testing.T) {
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 3))
			limit := []time.Duration{testMaxDelay, 10 * time.Millisecond, 300 * time.Millisecond}[seed%3]
			a, b, _ := startBusyPair(t, seed, func(n *busyNode) { n.SetMaxDelay(limit) })
			var clients sync.WaitGroup
			// mustArrive checks that the peer has c within the limit from now, in this state
			// or a later one.
			mustArrive := func(c *clientConn, why string) {
				key, state := c.Key, c.State
				clients.Go(func() {
					time.Sleep(limit)
					if e, ok := b.kernel.Entry(key); !ok || state == finWait && e.State != finWait || state == established && e.State == synRecv {
						t.Errorf("seed %d: %v after %s the peer has %+v, %v", seed, limit, why, e, ok)
					}
				})
			}
			for range 6 {
				gap := []time.Duration{200 * time.Microsecond, time.Millisecond, 3 * time.Millisecond, 20 * time.Millisecond}[rng.IntN(4)]
				for range 150 {
					time.Sleep(time.Duration(rng.ExpFloat64() * float64(gap)))
					kind, life := rng.IntN(6), time.Duration(rng.Float64()*float64(limit))
					clients.Go(func() { runRandomClient(a.openAs(tcp(int(a.nextClient.Add(1)), 0, 0)), kind, life, limit, mustArrive) })
				}
			}
			clients.Wait()
			time.Sleep(limit)
			a.kernel.WithLock(func(k *sourcetest.Kernel) {
				for key, here := range k.Table {
					if there, ok := b.kernel.Entry(key); ok && there.State != here.State {
						t.Errorf("seed %d: the peer keeps %v in state %d instead of %d", seed, key, there.State, here.State)
					}
				}
			})
			if a.Status().Window.BriefConns == 0 {
				t.Errorf("seed %d: no connection was brief", seed)
			}
		})
	}
}

func runRandomClient(c *clientConn, kind int, life, limit time.Duration, mustArrive func(*clientConn, string)) {
	if kind == 0 {
		mustArrive(c, "an unanswered SYN")
		return
	}
	c.establish()
	switch kind {
	case 1:
		mustArrive(c, "the handshake of a long connection")
		time.Sleep(limit + life)
		mustArrive(c.close(true), "its close")
	case 2:
		time.Sleep(life / 4)
		mustArrive(c.close(false), "a close before the answer")
	case 3:
		time.Sleep(life / 4)
		c.close(true).acknowledge()
		time.Sleep(limit)
		c.acknowledge()
		mustArrive(c, "a late packet of a half-closed connection")
	default:
		time.Sleep(life)
		c.close(true).acknowledge()
	}
}

func TestLongConnectionCostsTwoRecordsInFewDatagrams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := startBusyPair(t, 3)
		a.getBusy(t)
		before := a.Status().Sent
		var conns []*clientConn
		for range 1000 {
			c := a.open()
			time.Sleep(time.Millisecond)
			conns = append(conns, c.establish())
		}
		for _, c := range conns {
			a.runBriefConns(time.Millisecond)
			c.close(true)
		}
		// The server's FIN passes too under NAT.
		for _, c := range conns {
			a.runBriefConns(time.Millisecond)
			c.State = source.TCPTimeWait
			c.send(usersync.KindState, false)
		}
		time.Sleep(30 * time.Second)
		if now := a.Status().Sent; now.Records-before.Records != 2000 || now.Datagrams-before.Datagrams > 105 {
			t.Errorf("before %+v, after %+v", before, now)
		}
	})
}

func TestPlannedMovesLoseNothingOfTheWindow(t *testing.T) {
	for name, move := range map[string]func(t *testing.T, a *busyNode, network *peertest.Network){
		"the giver's barrier": func(t *testing.T, a *busyNode, _ *peertest.Network) {
			must(t, a.AwaitConnsDeliveredTo(t.Context(), "d2"))
		},
		"saru's notice": func(t *testing.T, a *busyNode, _ *peertest.Network) {
			_, err := a.AnnounceHandshakes(t.Context())
			must(t, err)
			time.Sleep(quietLatency)
		},
		"a director joins": func(t *testing.T, _ *busyNode, network *peertest.Network) {
			startNode(t, network, 3, sourcetest.New())
			time.Sleep(joinCheckInterval + quietLatency)
		},
		"a clean stop": func(_ *testing.T, a *busyNode, _ *peertest.Network) {
			a.stop()
			time.Sleep(quietLatency)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b, network := startBusyPair(t, 4, func(n *busyNode) { n.SetMaxDelay(100 * time.Millisecond) })
				a.runBriefConns(time.Second)
				conns := append(a.runBriefConns(200*time.Millisecond), a.open(), a.open().establish())
				if n := b.countKnown(conns...); n > 0 {
					t.Fatalf("the peer has %d connections before the move", n)
				}
				move(t, a, network)
				if name != "a clean stop" {
					conns = append(conns, a.runBriefConns(time.Second)...)
					time.Sleep(quietLatency)
				}
				if n := b.countKnown(conns...); n != len(conns) {
					t.Errorf("the peer has %d of %d connections", n, len(conns))
				}
				if name != "a clean stop" {
					time.Sleep(2 * movePause)
					a.runBriefConns(time.Second)
					a.getBusy(t)
				}
			})
		})
	}
}

func TestBusyDirectorAnnouncesAllThatMayMatter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := startBusyPair(t, 5)
		stillOpen, closed := a.open().establish(), a.open().establish().close(true)
		a.getBusy(t)

		// The second connection went to realA.
		closed.Dest = realB
		reused := []*clientConn{a.openAs(stillOpen.Connection).establish().close(true), a.openAs(closed.Connection).establish().close(true)}
		persistent, datagram, association := template("10.7.0.1", realA), tcp(1<<20, 0, time.Minute), tcp(1<<20, source.SCTPEstablished+1, time.Minute)
		datagram.Protocol, association.Protocol = source.UDP, source.SCTP
		for _, c := range []conntable.Connection{persistent, datagram, association} {
			a.clientPacket(usersync.KindNew, c)
		}
		a.runBriefConns(testMaxDelay)

		for _, c := range []conntable.Connection{reused[0].Connection, reused[1].Connection, persistent, datagram, association} {
			if r := new(conntable.Record); !b.mirror.Lookup(c.Key, r) || r.State != c.State || r.Dest != c.Dest {
				t.Errorf("the peer has %+v for %+v", r, c)
			}
		}
	})
}

func TestNoRecordIsDroppedWhereThatIsUnsafe(t *testing.T) {
	for name, prepare := range map[string]func(*busyNode){
		"a source that cannot tell": func(n *busyNode) { n.source.cannotTell = true },
		"max_delay is 0":            func(n *busyNode) { n.SetMaxDelay(0) },
		"legacy directors": func(n *busyNode) {
			NewLegacyBridge(n.Engine, settings.Legacy{}).SetLink(new(fakeLegacyLink), noLegacyMark{})
		},
		"defer": func(*busyNode) {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b, _ := startBusyPair(t, 6, prepare)
				wait := testMaxDelay
				if name == "defer" {
					a.startDeferral(t)
					wait = quietLatency
				}
				conns := a.runBriefConns(500 * time.Millisecond)
				time.Sleep(wait)
				if n := b.countKnown(conns...); n != len(conns) {
					t.Errorf("the peer has %d of %d connections", n, len(conns))
				}
			})
		})
	}
}

func TestLowerMaxDelayAppliesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := startBusyPair(t, 7)
		a.getBusy(t)
		c := a.open()
		a.SetMaxDelay(0)
		time.Sleep(quietLatency)
		if b.countKnown(c) != 1 {
			t.Error("the connection is still held")
		}
	})
}

func TestCloseWhileSyncdWasDownReachesThePeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, network := startBusyPair(t, 8)
		c := a.open().establish()
		time.Sleep(time.Second)
		a.crash(network, b)
		time.Sleep(10 * time.Second)
		setFinWait(&c.Connection)
		a.kernel.Serve(c.Connection)
		a = startBusyNode(t, network, 1, a.kernel)
		time.Sleep(4 * time.Second)
		for _, n := range []*node{a.node, b} {
			if e, _ := n.kernel.Entry(c.Key); e.State != finWait {
				t.Errorf("%s has %+v", n.nodeName, e)
			}
		}
	})
}

func TestAuditOfBusyDirectorFindsAnUnreportedClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := startBusyPair(t, 9)
		c := a.open().establish()
		a.getBusy(t)
		setFinWait(&c.Connection)
		a.kernel.Serve(c.Connection)
		time.Sleep(time.Minute)
		if e, _ := b.kernel.Entry(c.Key); e.State != finWait || b.kernel.Len() > 200 {
			t.Errorf("the peer has %+v, and %d connections", e, b.kernel.Len())
		}
	})
}

func TestFullWindowAnnouncesTheOldestEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := startBusyPair(t, 10)
		a.getBusy(t)
		var conns []*clientConn
		for range maxHeldConns + 100 {
			conns = append(conns, a.open())
		}
		time.Sleep(testMaxDelay)
		if n := b.countKnown(conns...); n != len(conns) {
			t.Errorf("the peer has %d of %d connections", n, len(conns))
		}
	})
}

func TestBriefConnectionAllocatesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := startBusyPair(t, 11)
		a.getBusy(t)
		time.Sleep(testMaxDelay)
		before, r := a.Status().Window.BriefConns, a.newEvent(usersync.KindNew, tcp(1<<20, 0, time.Minute))
		allocs := testing.AllocsPerRun(1000, func() {
			r.Cookie++
			for _, r.State = range [...]uint16{synRecv, established, finWait} {
				r.Brief = r.State == finWait
				a.HandleEvent(r)
			}
		})
		if n := a.Status().Window.BriefConns - before; allocs > 0 || n != 1001 {
			t.Errorf("%v allocations for each of %d brief connections", allocs, n)
		}
	})
}

func TestPeersRecordDoesNotOverwriteAnUnreadChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := startBusyPair(t, 12)
		c := a.open().establish()
		a.getBusy(t)
		b.clientPacket(usersync.KindAdopted, c.Connection)
		time.Sleep(10 * time.Microsecond)
		c.close(true)
		time.Sleep(testMaxDelay)
		for _, n := range []*node{a.node, b} {
			if e, _ := n.kernel.Entry(c.Key); e.State != finWait {
				t.Errorf("%s has %+v", n.nodeName, e)
			}
		}
	})
}
