package nft_test

import (
	"fmt"
	"os/exec"
	"testing"
	"time"

	"saru/internal/kernel/underlay"
	"saru/partition"
	"saru/partition/forward"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

var bondPorts = []string{"port0", "port1"}

// plugBond makes the host's eth0 a bond in mode balance-tlb. It chooses a port by the frame's MACs alone.
func (h *host) plugBond(sw *host, addr string) {
	h.run("ip link add eth0 type bond mode balance-tlb tlb_dynamic_lb 0 miimon 100")
	for _, port := range bondPorts {
		testnet.AddPort(h.t, testnet.Handle(h.t, sw.ns), "br0", h.name+port, h.ns, port)
		h.run("ip link set " + port + " master eth0")
	}
	h.run("ip link set eth0 up")
	h.run("ip addr add " + addr + " dev eth0")
	h.run("ping -c 1 -w 30 10.9.0.1")
}

// If a forwarded frame left with a port's MAC, the peer would take it for a client's frame, and would
// send it back.
func TestAdmittedFramesAreForwardedOnceOnBond(t *testing.T) {
	need.Guest(t, need.CountedClock) // Not every machine's kernel has bonds.
	need.Variation(t)
	need.LinkType(t, "bond")
	need.Modules(t, "sch_netem")
	need.BPF(t)
	for name, open := range map[string]backend{"nftables": openNftables, "bpf": openTC} {
		t.Run(name, func(t *testing.T) {
			openFilter = open
			defer func() { openFilter = openNftables }()
			testForwardedOnceOnBond(t)
		})
	}
}

func testForwardedOnceOnBond(t *testing.T) {
	w := &network{t: t, sw: newHost(t, "switch"), client: newHost(t, "client")}
	w.sw.run("ip link add br0 up type bridge")
	w.client.plug(w.sw, "10.9.0.1/24")
	var forwarders []*forward.Forwarder
	var adapters []*underlay.Adapter
	for i := range 2 {
		d := &director{host: newHost(t, fmt.Sprint("d", i+1)), received: map[uint32]int{}}
		d.plugBond(w.sw, fmt.Sprintf("10.9.0.%d/24", i+2))
		d.run("ip addr add 10.9.0.100/32 dev lo")
		d.serve()
		cfg := testConfig(time.Hour)
		if i == 1 {
			d.owns = partition.FullSet(cfg.Plan.Buckets)
		}
		forwarder := d.openForwarding(cfg)
		adapters = append(adapters, d.openUnderlay(cfg))
		forwarders = append(forwarders, forwarder)
		w.directors = append(w.directors, d)
	}
	w.renewLeases(1)
	defer w.renewRoutesUntilStopped(forwarders)()

	// Without a delay each copy would return before the datagram is whole, and the kernel would discard it.
	for _, port := range bondPorts {
		w.sw.run("tc qdisc add dev d1" + port + " root netem delay 10ms")
	}
	owner := w.directors[1]
	w.client.run("ip neigh replace 10.9.0.100 dev eth0 lladdr " + owner.ownMAC.String())
	// In one of the rounds the bond would choose the port that is not active.
	for _, port := range bondPorts {
		activate := func() error {
			return exec.Command("ip", "link", "set", "eth0", "type", "bond", "active_slave", port).Run()
		}
		testnet.Await(t, "the link of "+port, func() bool { return owner.try(activate) == nil })
		owner.do(adapters[1].Restore)
		w.client.run("ping -c 1 -w 30 10.9.0.3")
		sent := []uint32{w.send(40001, 4000)}
		w.awaitCopies(sent, 10*time.Second)
		// Further copies get time to arrive.
		time.Sleep(100 * time.Millisecond)
		if got := w.awaitCopies(sent, 0)[0]; got[0] != 0 || got[1] != 1 {
			t.Errorf("with %s active, the directors got %v copies of the datagram, want one at the owner", port, got)
		}
	}

	// A router sends a whole packet to the other director. The owner must see that director's MAC.
	master := w.directors[0]
	w.client.run("ip neigh replace 10.9.0.100 dev eth0 lladdr " + master.ownMAC.String())
	owner.run("nft add table inet witness ; add chain inet witness input { type filter hook input priority 0 ; } ; " +
		"add rule inet witness input ip daddr 10.9.0.100 ether saddr != " + master.ownMAC.String() + " drop")
	for _, port := range bondPorts {
		master.run("ip link set eth0 type bond active_slave " + port)
		master.do(adapters[0].Restore)
		w.client.run("ping -c 1 -w 30 10.9.0.2")
		if got := w.awaitCopies([]uint32{w.send(40001, 64)}, 10*time.Second)[0]; got[0] != 0 || got[1] != 1 {
			t.Errorf("with the master's %s active, the directors got %v copies of a whole datagram", port, got)
		}
	}
}
