package main

import (
	"fmt"
	"strings"
	"testing"

	"saru/test/need"
)

// needsLink skips the test if the kernel cannot create an interface of a kind. The
// kernels of the lab's guests must have all.
func (n *node) needsLink(kind string) {
	n.Helper()
	err := n.sh("ip link add name trial " + kind + "; ip link del trial")
	if err != nil && !emulated {
		n.Skip("this kernel: ", err)
	}
	n.must(err)
}

// A director's interface is deleted and created again, as by a restart of the network.
// Linux 6.1 then drops the ingress chain, 6.12.113 keeps it without its hook, and 6.18
// hooks it again. On each the director regains its memberships, answers ARP and serves. It
// runs alone, so no other director can hide a fault; TestInterfaceIsMadeAgain has two.
func TestRecreatedInterface(t *testing.T) {
	need.Kernel(t, need.Cluster)
	const group = "ip maddr show dev eth1 | grep -q 'inet  239.255'"
	for _, c := range []struct {
		name, setup, device string
		kind                string // for "ip link add", on top of the interface "card"; "": the card is unplugged
		restored            string
	}{
		{"vlan", flooding, "eth0", "link card type vlan id 20", "bridge fdb show dev eth0 | grep -q 02:00:5e:00:01"},
		{"bond", forwarding, "eth0", "type bond mode active-backup", "tc filter show dev eth0 ingress | grep -q saru-fence"},
		{"bridge", queueing, "eth0", "type bridge", "bridge fdb show dev eth0 | grep -q 02:00:5e:00:01"},
		{"hotplug", forwarding, "eth0", "", "tc filter show dev eth0 ingress | grep -q saru-fence"},
		{"cluster", flooding, "eth1", "", group},
		{"inside", natting, "eth1", "", group + "; bridge fdb show dev eth1 | grep -q 02:00:5e:00:02"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSite(t, c.setup)
			d := s.victim
			address := map[string]string{"eth0": d.addr, "eth1": "192.168.6.2"}[c.device]
			up := fmt.Sprintf("; ip link set %s up; ip addr add %s/24 dev %[1]s", c.device, address)
			// A card that visits another namespace returns with its index and its MAC.
			recreate := fmt.Sprintf(`home=$$; unshare -n sh -ec "nsenter -t $home -n ip link set %s netns \$\$; ip link set %[1]s netns $home"`, c.device) + up
			if c.kind != "" {
				s.must(d.sh("ip addr flush dev eth0; ip link set eth0 down; ip link set eth0 name card"))
				d.needsLink(c.kind)
				create := "ip link add name eth0 " + c.kind
				if c.name == "vlan" {
					for _, command := range []string{"set d1 nomaster", "add name d1.20 link d1 type vlan id 20", "set d1.20 master br0 up"} {
						s.run(s.sw, "ip link "+command)
					}
				} else {
					create += "; ip link set card down; ip link set card master eth0"
				}
				create += "; ip link set card up" + up
				s.must(d.sh(create))
				recreate = "ip link del eth0; " + create
			}
			d.start()
			s.until("it serves", s.shared(1))
			logged := "restarting the share"
			if c.name == "cluster" {
				logged = "multicast group"
			}
			s.reports(logged, func() { s.must(d.sh(recreate)) })
			s.until("it serves again", s.shared(1))
			s.holds(c.restored)
			s.answered("the interface's return")
		})
	}
}

// 'saru check' refuses interfaces that would not receive the share's frames, with the cure.
func TestUnusableInterface(t *testing.T) {
	need.Kernel(t, need.Cluster)
	const enslave = "; ip link set eth0 down; ip link set eth0 master top"
	for _, c := range []struct{ name, kind, then, device, mode, says string }{
		{"bridge", "type bridge", enslave, "eth0", flooding, "name top"},
		{"bond", "type bond", enslave, "eth0", forwarding, "name top"},
		{"macvlan", "link eth0 type macvlan mode bridge", "", "top", flooding, "name its parent"},
		{"macvlan in mode forward", "link eth0 type macvlan mode bridge", "", "top", forwarding, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newLab(t, 1, "")
			d := l.nodes[0]
			d.needsLink(c.kind)
			l.must(d.sh("ip link add name top " + c.kind + c.then + "; ip link set top up"))
			l.edit(`interface = "eth0"`, fmt.Sprintf("interface = %q\nmode = %q", c.device, c.mode))
			if out, err := d.saru("check"); (err == nil) != (c.says == "") || !strings.Contains(out, c.says) {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}
