package main

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/test/testnet"
)

const allRoutedVIPsText = "192.0.2.10 198.51.100.0/24 2001:db8:100::/64 2001:db8::10"

// checkRoutedKernelIsClean checks that nothing of mode routed is left on n.
func (n *node) checkRoutedKernelIsClean() {
	n.Helper()
	n.awaitRoutes("gone", "gone")
	left := n.run(n.ns, "ip route show table all") + n.run(n.ns, "nft list tables")
	for _, trace := range []string{"192.0.2.", "198.51.100.", "2001:db8::10", "2001:db8:100:", "saru"} {
		if strings.Contains(left, trace) {
			n.Errorf("%s is left:\n%s", trace, left)
		}
	}
}

func TestRoutedDirectorsServeAllAddressesAcrossSubnets(t *testing.T) {
	l := newRoutedLab(t, 2, "")
	l.editConfig(`["192.0.2.10"]`, allRoutedVIPs)
	l.startReady()
	d1 := l.nodes[0]
	for _, n := range l.nodes {
		n.awaitRoutes(allRoutedVIPsText, allRoutedVIPsText)
	}
	d1.acceptConnections()
	l.routeTo(d1)
	for _, addr := range []string{routedVIP, "198.51.100.0", "198.51.100.77", "198.51.100.255", "2001:db8::10", "2001:db8:100::", "2001:db8:100::1:77"} {
		if err := l.connectTo(addr); err != nil {
			t.Error(err)
		}
	}
	if out := l.run(d1.ns, "ip -o addr show dev saru-fit"); strings.Contains(out, "forever preferred") || strings.Contains(out, "tentative") {
		t.Errorf("saru-fit has an address that is permanent or tentative:\n%s", out)
	}
	l.run(d1.ns, "nft list ruleset")
	st, err := d1.status()
	l.must(err)
	if len(st.HeartbeatPaths) != 1 {
		t.Errorf("heartbeats take %+v, want unicast alone", st.HeartbeatPaths)
	}
	if code, body := d1.getFromMetricsPort("/fit"); code != 200 || body != "share 1: ready\n" {
		t.Errorf("GET /fit: %d %q", code, body)
	}
	out, err := d1.saru("status")
	t.Log(out, err)

	d1.signal(syscall.SIGTERM)
	if code := d1.wait(); code != 0 {
		t.Errorf("exit status %d", code)
	}
	d1.checkRoutedKernelIsClean()
	l.nodes[1].awaitHeadline("degraded: 1 of 2 directors serve")
}

func TestRoutedDrainReturnsAfterLastPacket(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]string{"last resort": "", "withdrawal": "route.last_resort = false"} {
		t.Run(name, func(t *testing.T) {
			l := newRoutedLab(t, 2, keys)
			d1, d2 := l.nodes[0], l.nodes[1]
			syncd, lastResort := d1.startStubSyncd(), routedVIP
			otherSyncd := d2.startStubSyncd()
			if keys != "" {
				lastResort = ""
			}
			l.startReady()
			l.routeTo(d1)
			stream := l.sendStream(1)

			drained := make(chan error, 1)
			go func() { drained <- d2.command("drain", "d1") }()
			d1.awaitRoutes("", lastResort)
			if code, body := d1.getFromMetricsPort("/fit"); code != 503 || body != "share 1: drained\n" {
				t.Errorf("GET /fit: %d %q", code, body)
			}
			// The router is slower than the linger.
			select {
			case err := <-drained:
				t.Fatalf("the drain returned while packets came: %v", err)
			case <-time.After(2 * time.Second):
			}
			followedAt := time.Now()
			l.routeTo(d2)
			l.must(<-drained)
			if waited := time.Since(followedAt); waited < 900*time.Millisecond {
				t.Errorf("the drain returned %v after the last packet", waited)
			}
			l.checkNothingWasLost(stream)
			syncd.mu.Lock()
			if len(syncd.barriers) < 2 || !syncd.barriers[0] || syncd.lastBarrierAt.Before(followedAt.Add(900*time.Millisecond)) {
				t.Errorf("syncd was not asked before the route changed and after the last packet: %v, last at %v", syncd.barriers, syncd.lastBarrierAt)
			}
			syncd.mu.Unlock()
			d2.awaitHeadline("degraded: 1 of 2 directors serve")
			d2.awaitRoutedProblem("d1 is drained")

			undrainedAt := time.Now()
			l.must(d1.command("undrain"))
			d1.awaitRoutes(routedVIP, lastResort)
			d2.awaitHeadline("healthy: 2 of 2 directors serve")
			testnet.Await(t, "d2 hands over its connections, since flows return to d1", func() bool {
				otherSyncd.mu.Lock()
				defer otherSyncd.mu.Unlock()
				return otherSyncd.lastBarrierAt.After(undrainedAt)
			})
		})
	}
}
