package prober

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/saru/settings"
	"saru/test/need"
	"saru/test/testnet"
)

// Without an answer from any host, a director takes itself for the one that has lost the LAN.
func TestReloadedPingNodeIsAskedWhenFramesAreMissing(t *testing.T) {
	need.Kernel(t, need.Plain)
	const script = `ip link add eth0 type veth peer name switch
		ip link set switch up; ip link set eth0 up
		ip addr add 10.9.0.2/24 dev eth0
		echo 600000 >/proc/sys/net/ipv4/neigh/eth0/retrans_time_ms`
	ns := testnet.NewNamespace(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s := &settings.Share{Interface: "eth0", PingNodes: []netip.Addr{netip.MustParseAddr("10.9.0.21")}}
	rounds := 0
	loadPingNodes := func() []netip.Addr {
		// The first round is complete when the second one begins.
		if rounds++; rounds == 2 {
			cancel()
		}
		return []netip.Addr{netip.MustParseAddr("10.9.0.22")}
	}
	m := NewMonitor(Config{Settings: func() *settings.Share { return s }, PingNodes: loadPingNodes})
	m.neighbours.mayHaveLostLAN.Store(true)

	var asked []byte
	err := testnet.Within(ns, func() (err error) {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		m.neighbours.run(ctx)
		asked, err = exec.Command("sh", "-ec", "ip -4 neigh show dev eth0 | cut -d ' ' -f 1").Output()
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if want := "10.9.0.22\n"; string(asked) != want {
		t.Errorf("the kernel has asked for %q, want %q", asked, want)
	}
}

// The shares on an interface use one entry of the neighbour table, and each puts it into the state
// PROBE when it asks.
func TestRoutersAnswerCountsWhenAnotherShareAsksAgain(t *testing.T) {
	need.Kernel(t, need.Plain)
	director, router := testnet.NewNamespace(t), testnet.NewNamespace(t)
	testnet.AddVeth(t, testnet.Handle(t, director), "eth0", router, "eth0")
	testnet.LinkUp(t, testnet.Handle(t, router), "eth0", "10.9.0.1/24")
	testnet.LinkUp(t, testnet.Handle(t, director), "eth0", "10.9.0.2/24")
	testnet.AwaitCarrier(t, testnet.Handle(t, router), "eth0")
	// The second request is dropped, so that the entry stays in that state.
	const askAgain = `for i in $(seq 1000); do ip neigh show dev eth0 | grep -q REACHABLE && break; sleep 0.01; done
		tc qdisc add dev eth0 root pfifo limit 0
		ip neigh change 10.9.0.1 dev eth0 nud probe`
	err := testnet.Within(director, func() error {
		link, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		otherShare := exec.Command("sh", "-ec", askAgain)
		if err := otherShare.Start(); err != nil {
			return err
		}
		if _, isAnswered := confirmNeighbours(t.Context(), link.Attrs().Index, []netip.Addr{netip.MustParseAddr("10.9.0.1")}); !isAnswered {
			t.Error("the router's answer does not count")
		}
		return otherShare.Wait()
	})
	if err != nil {
		t.Fatal(err)
	}
}
