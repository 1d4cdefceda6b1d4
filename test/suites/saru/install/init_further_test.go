package install

import (
	"os"
	"testing"

	"saru/test/lib/cluster"
	"saru/test/lib/sarulab"
)

// The same flags and a copy of the key must give a director that fits the running one.
func TestInitOnAFurtherDirectorTakesTheModeOfTheCluster(t *testing.T) {
	const flags = "--address 10.9.0.100:80 --peers 10.9.0.2,10.9.0.3 --sticky"
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	for _, n := range []*sarulab.Node{d1, d2} {
		l.Must(os.Remove(l.Path(n, "/etc/saru/saru.toml")))
	}
	l.StartNameServers("tcp", ":80")
	l.Expect(d1, "saru init "+flags, 0)
	startAfterInit(l, d1, "saru")
	l.AwaitBuckets("one serves", l.SharedBy(1))
	l.Expect(d2, "saru init --dry_run "+flags, 0, `^mode += "forward"`)
}

// startAfterInit starts a program on the files of init, with a lease that suits a loaded machine.
func startAfterInit(l sarulab.SSHHosts, n *sarulab.Node, program string) {
	const path = "/etc/saru/saru.toml"
	l.Write(n, path, cluster.SetKeys(l.Read(n, path), "timing.lease = '1s'"))
	n.StartWith(nil, l.Login(), n.Addr, sarulab.RootPath+"exec "+program+" --log_facility -")
	// init has chosen the backend, and not the lab.
	n.Backend = ""
}
