package fastpath_test

import (
	"bytes"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/fastpath"
	"saru/internal/kernel/revocation"
	"saru/ipvs"
	"saru/partition"
	"saru/partition/nft"
	"saru/test/lib/need"
)

// bothHooks has one setup for each hook, for what does not depend on the mode.
var bothHooks = []setup{{"single", false}, {"routed", true}}

func forEachSetup(t *testing.T, setups []setup, lease time.Duration, test func(*testing.T, *director, setup)) {
	need.IPVS(t, need.CountedClock)
	for _, s := range setups {
		t.Run(s.String(), func(t *testing.T) { test(t, newFastDirector(t, s, lease), s) })
	}
}

// connect opens a connection, and returns a packet of it that the fast path has forwarded.
func (d *director) connect(routeIndex, client int) (packet, outcome) {
	d.t.Helper()
	p := newPacket(newService(vip4, unix.IPPROTO_TCP, routeIndex), client)
	opening := p
	opening.flags = syn
	if d.send(opening).wasFast || d.send(p).wasFast {
		d.t.Fatal("IPVS has not seen the handshake")
	}
	o := d.send(p)
	if !o.wasFast || !o.wasForwarded() {
		d.t.Fatalf("the third packet: %+v", o)
	}
	return p, o
}

// sendUntil sends a packet each millisecond until isDone, and returns how long that took.
func (d *director) sendUntil(p packet, isDone func(outcome) bool) time.Duration {
	d.t.Helper()
	start := time.Now()
	for !isDone(d.send(p)) {
		if time.Since(start) > 5*time.Second {
			d.t.Fatal("nothing has changed")
		}
		time.Sleep(time.Millisecond)
	}
	return time.Since(start)
}

func TestEachPacketNeedsTheLeaseAndTheBucket(t *testing.T) {
	const lease = 300 * time.Millisecond
	forEachSetup(t, lanSetups, lease, func(t *testing.T, d *director, s setup) {
		p, _ := d.connect(direct, 1)
		d.renewLease()
		// The time is read before each packet, so that a stall of the test does not count as forwarding.
		renewedAt := time.Now()
		var lastForwarded time.Duration
		for sentAfter := time.Since(renewedAt); sentAfter < 3*lease/2; sentAfter = time.Since(renewedAt) {
			if d.send(p).wasForwarded() {
				lastForwarded = sentAfter
			}
			time.Sleep(time.Millisecond)
		}
		if lastForwarded >= lease || lastForwarded < lease/2 {
			t.Errorf("the last packet was forwarded %v after the renewal of a lease of %v", lastForwarded, lease)
		}
		d.renewLease()
		before, err := d.filter.Stats()
		must(t, err)
		if o := d.send(p); !o.wasFast || o.wasXDP != s.usesXDP {
			t.Fatalf("under a new lease: %+v", o)
		}
		after, err := d.filter.Stats()
		must(t, err)
		if n := after.Accepted - before.Accepted; n != 1 {
			t.Errorf("the filter has counted the packet %d times", n)
		}
		must(t, d.filter.Apply(nft.Desired{Rest: partition.SetOf(0)}))
		if !d.send(p).wasForwarded() {
			t.Error("an established flow of a bucket in motion was dropped")
		}
		must(t, d.filter.Apply(nft.Desired{}))
		if d.send(p).wasForwarded() {
			t.Error("a packet of another director's bucket was forwarded")
		}
	})
}

func TestModeForwardAcceptsAtBothMACsUntilRevocation(t *testing.T) {
	forEachSetup(t, forwardSetups, time.Hour, func(t *testing.T, d *director, s setup) {
		const token = 7
		d.revocationToken.Store(token)
		d.renewLease()
		revoke := func(token uint32) {
			peer := netip.AddrPortFrom(hostAddr(true, 0, routerHost), 7947)
			d.sendFrame(0, append(make([]byte, virtioHeaderLen), revocation.BuildFrame(sharedMAC, routerMAC, peer, peer, token)...))
		}
		p, _ := d.connect(direct, 1)
		revoke(token + 1)
		for _, d.clientsMAC = range []net.HardwareAddr{hostMAC(0, directorHost), sharedMAC} {
			// A switch may flood a frame for the master, whose copy then follows.
			for range 2 {
				if d.sendFrame(0, p.marshal(hostMAC(0, 2))).wasForwarded() {
					t.Error("a frame for the master was forwarded")
				}
				if !d.send(p).wasForwarded() {
					t.Errorf("a frame to %v was lost", d.clientsMAC)
				}
			}
			if o := d.send(p); !o.wasFast || o.wasXDP != s.usesXDP {
				t.Errorf("to %v: %+v", d.clientsMAC, o)
			}
		}
		revoke(token)
		if d.send(p).wasForwarded() {
			t.Error("a packet was forwarded after the revocation")
		}
	})
}

func TestChangedNeighbourIsUsedAtOnce(t *testing.T) {
	forEachSetup(t, bothHooks, time.Hour, func(t *testing.T, d *director, _ setup) {
		p, first := d.connect(tunnel, 1)
		newMAC := net.HardwareAddr{2, 9, 9, 9, 9, 9}
		d.setNeighbour(0, int(first.frames[0][0][5]), newMAC)
		// The entry's lifetime alone would take 0.9 s.
		if took := d.sendUntil(p, func(o outcome) bool { return o.wasFast && bytes.HasPrefix(o.frames[0][0], newMAC) }); took > 300*time.Millisecond {
			t.Errorf("it took %v", took)
		}
	})
}

func TestRemovedServerGetsNothingAfterForget(t *testing.T) {
	forEachSetup(t, bothHooks, time.Hour, func(t *testing.T, d *director, _ setup) {
		p, first := d.connect(direct, 1)
		service := newService(vip4, unix.IPPROTO_TCP, direct)
		d.change(ipvs.DeleteDest, service, serverOf(service, routes[direct], int(first.frames[0][0][5])))
		must(t, d.path.Forget())
		for range 3 {
			if o := d.send(p); o.wasForwarded() {
				t.Fatalf("%+v", o)
			}
		}
	})
}

// syncd learns of a half-closed connection only from its later packets.
func TestIPVSSeesAllPacketsAfterAFIN(t *testing.T) {
	forEachSetup(t, bothHooks, time.Hour, func(t *testing.T, d *director, _ setup) {
		p, _ := d.connect(direct, 1)
		closing := p
		closing.flags = fin | ack
		for _, next := range []packet{closing, p, p, p} {
			if o := d.send(next); o.wasFast || !o.wasForwarded() {
				t.Fatalf("%+v", o)
			}
		}
		d.connect(direct, 1)
	})
}

func TestOnlyTargetsAreLearned(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	d := newFastDirector(t, setup{mode: "routed"}, 0)
	p, _ := d.connect(direct, 1)
	must(t, d.path.SetTargets([]fastpath.Target{
		{Protocol: unix.IPPROTO_UDP, Network: vips[0]},
		{Protocol: unix.IPPROTO_TCP, Network: vips[0], Port: firstPort + tunnel},
		{Protocol: unix.IPPROTO_TCP, Network: netip.MustParsePrefix("192.0.2.2/31")},
		{Protocol: unix.IPPROTO_TCP, Network: netip.MustParsePrefix("::/0")},
	}))
	for range 3 {
		if o := d.send(p); o.wasFast || !o.wasForwarded() {
			t.Fatalf("%+v", o)
		}
	}
	d.connect(tunnel, 1)
}

func (d *director) loadRuleset(text string) {
	d.do(func() error {
		cmd := exec.Command("nft", "-f", "-")
		cmd.Stdin = strings.NewReader(text)
		cmd.Stderr = d.t.Output()
		return cmd.Run()
	})
}

func TestFirewallKeepsItsEffect(t *testing.T) {
	need.Programs(t, "nft")
	forEachSetup(t, bothHooks, time.Hour, func(t *testing.T, d *director, _ setup) {
		d.loadRuleset(`table inet own {
			chain in { type filter hook input priority 0; iifname "tap1" drop; tcp dport 82 @th,112,16 set 7; }
			chain stateful { type filter hook input priority 1; ct state invalid drop; }
		}`)
		p, _ := d.connect(direct, 1)
		if d.sendFrame(0, p.marshal(routerMAC)).wasForwarded() {
			t.Error("a frame for another host was forwarded")
		}
		for range 3 {
			if d.sendFrame(1, p.marshal(hostMAC(1, directorHost))).wasForwarded() {
				t.Error("a learned flow passed by an interface that the firewall closes")
			}
		}

		d.sendUntil(p, func(o outcome) bool { return o.wasFast })
		p.seq += 1 << 30
		if o := d.send(p); !o.wasFast {
			t.Fatalf("%+v", o)
		}
		var last outcome
		d.sendUntil(p, func(o outcome) bool { last = o; return !o.wasFast })
		if !last.wasForwarded() {
			t.Error("connection tracking has dropped the packet that follows a gap")
		}

		rewritten := newPacket(newService(vip4, unix.IPPROTO_TCP, directElsewhere), 1)
		for _, flags := range []uint8{syn, ack, ack, ack} {
			rewritten.flags = flags
			if o := d.send(rewritten); o.wasFast || !o.wasForwarded() {
				t.Errorf("a packet that the firewall rewrites: %+v", o)
			}
		}

		d.loadRuleset("insert rule inet own in tcp dport 80 drop")
		if took := d.sendUntil(p, func(o outcome) bool { return !o.wasForwarded() }); took > time.Second {
			t.Errorf("a new rule took %v", took)
		}
	})
}
