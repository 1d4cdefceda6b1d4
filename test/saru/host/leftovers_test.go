package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
)

// checkNoLeftovers checks that an ended daemon has left nothing on its director: no table,
// address, route, sysctl, fence or state file.
func (l *lab) checkNoLeftovers(n *node, sysctls string) {
	l.Helper()
	for command, ours := range map[string]string{
		"nft list tables": "saru", "ip addr show dev lo": "global", "ip -4 addr show dev lo": "lo:saru", "ip route show table local": "proto 201", "ip -6 route show table local": "proto 201",
		"tc qdisc show dev eth0": "clsact",
	} {
		if out := l.run(n.ns, command); strings.Contains(out, ours) {
			l.Errorf("%s left in %q:\n%s", n.name, command, out)
		}
	}
	if now := l.readSysctls(n); now != sysctls {
		l.Errorf("%s left sysctls\n%s\nbefore:\n%s", n.name, now, sysctls)
	}
	files, err := os.ReadDir(l.dir)
	l.must(err)
	for _, f := range files {
		if strings.HasSuffix(f.Name(), ".json") {
			l.Errorf("%s is left", f.Name())
		}
	}
}

// readSysctls returns the values of the sysctls that saru may set.
func (l *lab) readSysctls(n *node) string {
	return l.run(n.ns, "grep -r . /proc/sys/net/ipv4/conf/all /proc/sys/net/ipv4/conf/eth0")
}

// saru is killed and started with another configuration. It serves the new addresses at once,
// and removes everything else.
func TestStartRemovesLeftoversOfOtherConfiguration(t *testing.T) {
	share := func(id int, mode, address string) string {
		return fmt.Sprintf("[[share]]\nid = %d\nmode = %q\naddresses = [%q, \"2001:db8:9::%d\"]\ninterface = \"eth0\"\ntarget = \"local\"\n", id, mode, address, id)
	}
	for _, c := range []struct{ what, before, after string }{
		{"a share is taken out", share(1, "flood", "10.9.0.99") + share(7, "flood", "10.9.0.100"), share(7, "flood", "10.9.0.100")},
		{"the last share is taken out", share(1, "flood", "10.9.0.100") + share(7, "flood", "10.9.0.99"), share(1, "flood", "10.9.0.100")},
		{
			"two shares are made one", share(1, "forward", "10.9.0.99") + share(7, "forward", "10.9.0.100"),
			strings.Replace(share(1, "forward", "10.9.0.99"), "addresses = [", `addresses = ["10.9.0.100", `, 1),
		},
		{"a share gets another mode", share(1, "forward", "10.9.0.99"), share(1, "flood", "10.9.0.100")},
		{"an address becomes part of a network", share(1, "flood", "10.9.0.99"), share(1, "flood", "10.9.0.96/28")},
	} {
		t.Run(c.what, func(t *testing.T) {
			l := newLab(t, 1, "")
			d := l.nodes[0]
			l.editConfig("[share]\naddresses = [\"10.9.0.100\"]\ninterface = \"eth0\"\ntarget = \"local\"\n", c.before)
			client := l.newNS()
			l.plug(client, "br0", "client", "10.9.0.1")
			before := l.readSysctls(d)
			l.start()
			d.kill()
			l.editConfig(c.before, c.after)
			l.start()
			servers := l.startNameServers("tcp4", ":80")
			defer servers.close()
			l.countAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", 30000, 30000)
			for _, gone := range []string{"10.9.0.99", "2001:db8:9::1", "2001:db8:9::7"} {
				if out := l.run(d.ns, "ip -o addr show dev lo to "+gone); out != "" && !strings.Contains(c.after, gone+`"`) {
					t.Errorf("no share has %s, lo does: %s", gone, out)
				}
			}
			l.stopCleanly(d)
			l.checkNoLeftovers(d, before)
		})
	}
}

// saru is killed, and started again without its virtual address. The machine can then use that
// address as an ordinary one.
func TestFormerVIPIsUsableAsOrdinaryAddress(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	client := l.newNS()
	l.plug(client, "br0", "client", "10.9.0.1")
	before := l.readSysctls(d)
	l.editConfig("[share]", "[share]\nmode = \"forward\"")
	l.start()
	d.kill()
	l.editConfig("[share]\nmode = \"forward\"\naddresses = [\"10.9.0.100\"]", "[share]\naddresses = []")
	d.start()
	l.eventually("membership only", func() string {
		if _, err := d.status(); err != nil {
			return err.Error()
		}
		return ""
	})
	l.checkNoLeftovers(d, before)
	l.run(d.ns, "ip addr add 10.9.0.100/24 dev eth0")
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	l.countAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", 30000, 30000)
	d.signal(syscall.SIGTERM)
	d.wait()
}
