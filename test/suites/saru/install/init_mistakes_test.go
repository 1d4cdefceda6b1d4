package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/test/lib/sarulab"
)

// checkInitStops requires one line with the pattern, and that nothing was written.
func checkInitStops(n *sarulab.Node, flags, pattern string) {
	n.Helper()
	n.CheckOutput("init "+flags, 2, `^[^\n]*`+strings.ReplaceAll(pattern, ".*", `[^\n]*`)+`[^\n]*\n$`)
	if _, err := os.Stat(filepath.Dir(n.Conf)); err == nil {
		n.Errorf("saru init %s has made %s", flags, filepath.Dir(n.Conf))
	}
}

// checkInitGoesOn requires that a run in a new folder writes saru.toml, and has a task with the pattern.
func checkInitGoesOn(n *sarulab.Node, flags, pattern string) {
	n.Helper()
	n.WithoutFiles().CheckOutput("init "+flags, 0, `(?s)wrote +\S+saru.toml.*TO DO: `+strings.ReplaceAll(pattern, ".*", `[^\n]*`))
}

func TestInitNamesWrongInterface(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 1, "")
	d := l.Nodes[0].WithoutFiles()
	l.AddBridge("br1")
	l.PlugInside(d.NS, "eth1", "in", "192.168.6.2")
	l.RunIn(d.NS, "ip link add mv0 link eth0 up type macvlan")
	const flags = "--target local --peers 10.9.0.3 "
	const cause = "10.9.0.100 is in the network 10.9.0.0/24 of eth0"
	checkInitGoesOn(d, flags+"--address 10.9.0.100:80 --interface eth1", cause+".*--interface.*--force")
	d.CheckOutput("init "+flags+"--address 10.9.0.100:80 --interface eth1 --ignore key --dry_run", 0, "TO DO: "+cause)
	checkInitStops(d, flags+"--address 10.9.0.100:80 --interface eth1 --force", cause+".*--ignore interface")
	checkInitStops(d, flags+"--ignore all", "name interface, key or both")
	d.CheckOutput("init "+flags+"--address 203.0.113.7:80 --interface eth1 --dry_run", 0, "203.0.113.7")
	d.CheckOutput("init "+flags+"--address 10.9.0.100:80 --interface mv0 --mode forward --dry_run", 0, "mv0")
	d.CheckOutput("init "+flags+"--address 10.9.0.100:80 --interface eth1 --ignore interface", 0, "wrote")
	d.CheckOutput("check", 0, "WARNING +"+cause)

	// The networks of both interfaces contain the address.
	l.RunIn(d.NS, "ip addr add 10.8.0.2/8 dev eth1")
	l.Nodes[0].WithoutFiles().CheckOutput("init "+flags+"--address 10.9.0.100:80 --interface eth1 --dry_run", 0, "eth1")
}

func TestInitNamesWrongKey(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 2, "")
	d1, d2 := l.Nodes[0], l.Nodes[1].WithoutFiles()
	d1.Start()
	l.AwaitBuckets("one serves", l.SharedBy(1))
	const flags = "--target local --sticky --peers 10.9.0.2 --address 10.9.0.100:80 "
	const remedy = `.*saru init --export \| ssh 10.9.0.3 'systemctl stop saru.target; saru init --import --force'`
	checkInitStops(d2, flags+"--name lab --mode forward --force", "10.9.0.2 runs with another key"+remedy+".*--ignore key")
	checkInitGoesOn(d2, flags+"--mode forward", "10.9.0.2 runs with another cluster.name"+remedy)

	withKey := l.Nodes[1].WithoutFiles()
	l.Must(os.Mkdir(filepath.Dir(withKey.Conf), 0o755))
	l.Must(os.WriteFile(filepath.Join(filepath.Dir(withKey.Conf), "cluster.key"), []byte(l.ClusterKey()), 0o600))
	withKey.CheckOutput("init "+flags+"--name lab --dry_run", 0, `\[share\]`)

	l.Must(d1.Sh("nft 'add table inet fw; add chain inet fw in { type filter hook input priority 0; }; add rule inet fw in tcp dport 7946 drop'"))
	checkInitStops(d2, flags+"--name lab --force", "another key sends heartbeats"+remedy)
	// The broadcasts of a cluster with another address are no evidence.
	l.Nodes[1].WithoutFiles().CheckOutput("init "+strings.Replace(flags, ".100:", ".101:", 1)+"--name lab --force", 0, "wrote")
	l.Must(d1.Sh("nft delete table inet fw"))
	d2.CheckOutput("init "+flags+"--name lab --ignore key", 0, "wrote")
	d2.CheckOutput("check", 0, "WARNING +10.9.0.2 runs with another key")
}
