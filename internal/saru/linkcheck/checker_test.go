package linkcheck

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"testing"

	"saru/test/testnet"
)

// Routers ignore an ARP request whose sender is not in their subnet.
func TestRouterAnswersInterfaceWithSeveralSubnets(t *testing.T) {
	if !testnet.RunInOwnNamespace(t) {
		return
	}
	router := netip.MustParseAddr("10.97.0.1")
	own, routersNamespace := testnet.Handle(t, testnet.Namespace(-1)), testnet.NewNamespace(t)
	testnet.AddVeth(t, own, "eth0", routersNamespace, "eth0")
	testnet.LinkUp(t, own, "eth0", "192.0.2.2/24", "10.97.0.2/24")
	testnet.LinkUp(t, testnet.Handle(t, routersNamespace), "eth0", "10.97.0.1/24")
	err := testnet.Within(routersNamespace, func() error {
		return os.WriteFile("/proc/sys/net/ipv4/conf/eth0/rp_filter", []byte("1"), 0)
	})
	if err != nil {
		t.Fatal(err)
	}
	checker := openChecker(t, &Requests{}, router)
	testnet.Await(t, "the router's answer", func() bool { return checker.Ask() || readReply(checker) })
}

// Without a router, each share knows its own clients or no host at all. When a peer dies, all shares ask
// at the same ticks, and one that gets no answer blames its own link and delays the takeover.
func TestShareIsAnsweredBesideOneWithOtherHosts(t *testing.T) {
	if !testnet.RunInOwnNamespace(t) {
		return
	}
	own, clientsNamespace := testnet.Handle(t, testnet.Namespace(-1)), testnet.NewNamespace(t)
	testnet.AddVeth(t, own, "eth0", clientsNamespace, "eth0")
	testnet.LinkUp(t, own, "eth0", "10.97.0.2/24")
	testnet.LinkUp(t, testnet.Handle(t, clientsNamespace), "eth0", "10.97.0.11/24", "10.97.0.12/24")
	client, otherClient := netip.MustParseAddr("10.97.0.11"), netip.MustParseAddr("10.97.0.12")
	warmUp := openChecker(t, &Requests{}, client)
	testnet.Await(t, "the link", func() bool { return warmUp.Ask() || readReply(warmUp) })

	for _, othersHosts := range [][]netip.Addr{nil, {otherClient}} {
		requests := &Requests{}
		other, checker := openChecker(t, requests, othersHosts...), openChecker(t, requests, client)
		other.Ask()
		checker.Ask()
		testnet.Await(t, fmt.Sprint("an answer beside a share that knows ", othersHosts), func() bool { return readReply(checker) })
		if othersHosts == nil && readReply(other) {
			t.Error("a share that must ask nobody takes another share's host")
		}
	}
}

// openChecker returns a Checker on eth0 that has listed its hosts.
func openChecker(t *testing.T, requests *Requests, hosts ...netip.Addr) *Checker {
	checker, err := Open(Config{
		Device: "eth0", Requests: requests, IsVirtual: func(netip.Addr) bool { return false },
		FindHosts: func() (routers, others []netip.Addr) { return nil, hosts },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { checker.Close() })
	// With an ended context Run lists the hosts once.
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := checker.Run(ended); err != nil {
		t.Fatal(err)
	}
	return checker
}

func readReply(c *Checker) bool { return c.ReadReply(func([6]byte) bool { return false }) }
