package main

import (
	"testing"

	"saru/test/need"
	"saru/test/testnet"
)

// A stateful firewall guards a guest of the former owner, whose bridge has translated.
func TestGuestReachesOwnerThroughStandbysBridge(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	l := newBridgeLab(t, "single", "nftables")
	l.editConfig("mode = 'single'", "mode = 'single'\nlocal = 'owner'\nprefer = ['d1']\nfailback = true")
	d1 := l.nodes[0]
	l.client = l.newNS()
	testnet.AddPort(t, testnet.Handle(t, d1.ns), "eth0", "guest", l.client, "eth0")
	testnet.LinkUp(t, testnet.Handle(t, l.client), "eth0", "10.9.0.20/24", "2001:db8:9::20/64")
	l.script(d1.ns, `nft 'add chain inet docker guests { type filter hook forward priority 0; }
		add rule inet docker guests meta l4proto { tcp, udp } ct state untracked drop'`)
	l.startHealthy()
	l.checkServedOnce()
	l.saveUnderlayTables(d1)

	l.must(d1.command("drain", "--wait", "0s"))
	testnet.Await(t, "the move", func() bool { return d1.sh("ip addr show eth0 | grep -q "+vip4) != nil })
	l.nodes[1].await(answersClients)
	l.checkDatagramsArriveOnce()
}
