package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// withoutFiles returns the director with the path of a configuration in a folder that does not
// exist yet.
func (n *node) withoutFiles() *node {
	fresh := *n
	fresh.conf = filepath.Join(n.TempDir(), "etc", "saru.toml")
	return &fresh
}

// checkInitStops requires one line with the pattern, and that nothing was written.
func (n *node) checkInitStops(flags, pattern string) {
	n.Helper()
	n.checkOutput("init "+flags, 2, `^[^\n]*`+strings.ReplaceAll(pattern, ".*", `[^\n]*`)+`[^\n]*\n$`)
	if _, err := os.Stat(filepath.Dir(n.conf)); err == nil {
		n.Errorf("saru init %s has made %s", flags, filepath.Dir(n.conf))
	}
}

// checkInitGoesOn requires that a run in a new folder writes saru.toml, and has a task with the pattern.
func (n *node) checkInitGoesOn(flags, pattern string) {
	n.Helper()
	n.withoutFiles().checkOutput("init "+flags, 0, `(?s)wrote +\S+saru.toml.*TO DO: `+strings.ReplaceAll(pattern, ".*", `[^\n]*`))
}

func TestInitNamesWrongInterface(t *testing.T) {
	t.Parallel()
	l := newLab(t, 1, "")
	d := l.nodes[0].withoutFiles()
	l.addBridge("br1")
	l.plugInside(d.ns, "eth1", "in", "192.168.6.2")
	l.run(d.ns, "ip link add mv0 link eth0 up type macvlan")
	const flags = "--target local --peers 10.9.0.3 "
	const cause = "10.9.0.100 is in the network 10.9.0.0/24 of eth0"
	d.checkInitGoesOn(flags+"--address 10.9.0.100:80 --interface eth1", cause+".*--interface.*--force")
	d.checkOutput("init "+flags+"--address 10.9.0.100:80 --interface eth1 --ignore key --dry_run", 0, "TO DO: "+cause)
	d.checkInitStops(flags+"--address 10.9.0.100:80 --interface eth1 --force", cause+".*--ignore interface")
	d.checkInitStops(flags+"--ignore all", "name interface, key or both")
	d.checkOutput("init "+flags+"--address 203.0.113.7:80 --interface eth1 --dry_run", 0, "203.0.113.7")
	d.checkOutput("init "+flags+"--address 10.9.0.100:80 --interface mv0 --mode forward --dry_run", 0, "mv0")
	d.checkOutput("init "+flags+"--address 10.9.0.100:80 --interface eth1 --ignore interface", 0, "wrote")
	d.checkOutput("check", 0, "WARNING +"+cause)

	// The networks of both interfaces contain the address.
	l.run(d.ns, "ip addr add 10.8.0.2/8 dev eth1")
	l.nodes[0].withoutFiles().checkOutput("init "+flags+"--address 10.9.0.100:80 --interface eth1 --dry_run", 0, "eth1")
}

func TestInitNamesWrongKey(t *testing.T) {
	t.Parallel()
	l := newLab(t, 2, "")
	l.editConfig("[share]", "[share]\nmac = '02:73:0a:09:00:64'")
	d1, d2 := l.nodes[0], l.nodes[1].withoutFiles()
	d1.start()
	l.awaitBuckets("one serves", l.sharedBy(1))
	const flags = "--target local --peers 10.9.0.2 --address 10.9.0.100:80 "
	const remedy = `.*saru init --export \| ssh 10.9.0.3 'systemctl stop saru.target; saru init --import --force'`
	d2.checkInitStops(flags+"--name lab --mode forward --force", "10.9.0.2 runs with another key"+remedy+".*--ignore key")
	d2.checkInitGoesOn(flags+"--mode forward", "10.9.0.2 runs with another cluster.name"+remedy)

	withKey := l.nodes[1].withoutFiles()
	l.must(os.Mkdir(filepath.Dir(withKey.conf), 0o755))
	l.must(os.WriteFile(filepath.Join(filepath.Dir(withKey.conf), "cluster.key"), []byte(l.clusterKey()), 0o600))
	withKey.checkOutput("init "+flags+"--name lab --dry_run", 0, `\[share\]`)

	l.must(d1.sh("nft 'add table inet fw; add chain inet fw in { type filter hook input priority 0; }; add rule inet fw in tcp dport 7946 drop'"))
	d2.checkInitStops(flags+"--name lab --force", "another key sends heartbeats"+remedy)
	l.must(d1.sh("nft delete table inet fw"))
	d2.checkOutput("init "+flags+"--name lab --ignore key", 0, "wrote")
	d2.checkOutput("check", 0, "WARNING +10.9.0.2 runs with another key")
}
