package main

import (
	"fmt"
	"strings"
	"testing"
)

// Somebody takes a virtual address off a director, as a script for real servers does.
// It is put back. Where it cannot be, the other director gets the share, and status says
// why; where no director can, all serve what they can.
func TestAddressIsTakenOff(t *testing.T) {
	l := newLab(t, 2, "")
	l.edit(`["10.9.0.100"]`, `["10.9.0.100", "2001:db8:9::100"]`)
	d1, d2, client := l.nodes[0], l.nodes[1], l.newNS()
	l.plug(client, "br0", "client", "10.9.0.1")
	l.start()
	servers := l.greet("tcp4", ":80")
	defer servers.close()
	port := 30000
	answered := func(what string, directors int) {
		t.Helper()
		port += 50
		if by := l.answers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", port, port+49); len(by) < directors {
			t.Errorf("%s: answered by %v", what, by)
		}
	}
	answered("both serve", 2)
	l.run(d1.ns, "ip addr del 10.9.0.100/32 dev lo")
	answered("the address was taken off one", 2)

	off, on := "sysctl -qw net.ipv6.conf.lo.disable_ipv6=1", "sysctl -qw net.ipv6.conf.lo.disable_ipv6=0"
	l.run(d1.ns, off)
	l.until("the other has all", func(open map[string]int) bool { return open["d2"] == 256 })
	if st, err := d1.status(); err != nil || st.State != "degraded" || !strings.Contains(st.Why, "2001:db8:9::100 is not there") {
		t.Errorf("%+v, %v", st, err)
	}
	l.run(d2.ns, off)
	l.until("both are degraded, and share", l.shared(2))
	answered("no director has IPv6", 1)
	l.run(d1.ns, on)
	l.run(d2.ns, on)
	l.until("both share again", l.shared(2))
}

// A keepalived that was killed has left the virtual address on the interface: the kernel
// answers for it, and this director gets all clients. The check, and status, say so.
func TestAddressOnInterface(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	l.start()
	const says = "ip addr del 10.9.0.100/24 dev eth0"
	named := func(want bool) func() string {
		return func() string {
			st, err := d.status()
			if err != nil || strings.Contains(strings.Join(st.LAN, "\n"), says) != want {
				return fmt.Sprintf("%v, %v; named: want %v", st.LAN, err, want)
			}
			return ""
		}
	}
	l.run(d.ns, "ip addr add 10.9.0.100/24 dev eth0")
	l.eventually("it is named", named(true))
	if out, err := d.saru("check"); err == nil || !strings.Contains(out, says) {
		t.Errorf("check: %v\n%s", err, out)
	}
	l.run(d.ns, "ip addr del 10.9.0.100/24 dev eth0")
	l.eventually("it is gone", named(false))
}

// The share's interface becomes a port of a bridge, which gets all that comes there: the
// share is closed meanwhile, and the check names the bridge.
func TestInterfaceIsPutIntoABridge(t *testing.T) {
	l := newLab(t, 2, "")
	d1 := l.nodes[0]
	l.start()
	l.run(d1.ns, "ip link add br0 type bridge")
	l.run(d1.ns, "ip link set eth0 master br0")
	l.until("the other has all", func(open map[string]int) bool { return open["d2"] == 256 })
	if st, err := d1.status(); err != nil || !strings.Contains(strings.Join(st.LAN, "\n"), "interface eth0 is a port of the bridge br0") {
		t.Errorf("%+v, %v", st, err)
	}
	if out, err := d1.saru("check"); err == nil || !strings.Contains(out, "name br0") {
		t.Errorf("check: %v\n%s", err, out)
	}
	l.run(d1.ns, "ip link set eth0 nomaster")
	l.until("both share again", l.shared(2))
}
