package main

import (
	"strings"
	"testing"
	"time"
)

// The virtual address is in eth0's network, and the share's interface is on the same LAN.
func TestSecondInterfaceOnTheSameLANIsNoMistake(t *testing.T) {
	t.Parallel()
	for name, addInterface := range map[string]func(d *node){
		"a macvlan": func(d *node) { d.run(d.ns, "ip link add eth1 link eth0 up type macvlan") },
		"a second card": func(d *node) {
			d.addBridge("br1")
			d.plugInside(d.ns, "eth1", "in", "192.168.6.2")
			d.run(d.switchNS, "ip link set in master br0")
			d.run(d.ns, "ip addr flush dev eth1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t, 1, "")
			d := l.nodes[0]
			addInterface(d)
			l.editConfig(`interface = "eth0"`, "interface = 'eth1'\nmode = 'single'")
			d.start()
			l.awaitBuckets("one serves", l.sharedBy(1))
			defer l.startTraffic()()
			began := time.Now()
			l.eventually("clients are served", func() string {
				if len(l.ledger.Between(began, time.Now()).By) == 0 {
					return "no datagram was accepted"
				}
				return ""
			})
			// The daemon first compares the networks 3 s after its start.
			for end := time.Now().Add(5 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
				if out, _ := d.saru("health"); strings.Contains(out, "is in the network") {
					t.Errorf("saru health: %s", out)
					break
				}
			}
			d.withoutFiles().checkOutput("init --target local --peers 10.9.0.3 --address 10.9.0.100:80 --interface eth1 --mode single --ignore key --dry_run", 0, "eth1")
		})
	}
}
