package install

import (
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// newInitHosts returns machines without files. Their systemctl only notes its arguments in /run/systemctl.
func newInitHosts(t *testing.T) (l sarulab.SSHHosts, d1, d2, d3 *sarulab.Node) {
	l, d1, d2, d3 = sarulab.NewSSHHosts(t)
	for _, n := range l.Nodes {
		l.Must(os.RemoveAll(l.Path(n, "/etc/saru")))
		l.Install(n, "../bin/systemctl", `echo "$@" >>/run/systemctl`)
		l.Install(n, "../bin/ssh", `exec `+l.Login()+` "$1" "PATH=/usr/local/sbin:\$PATH; $(shift; echo "$@")"`)
	}
	l.StartNameServers("tcp", ":80")
	return l, d1, d2, d3
}

// The operator can run init on each director, and copy the key afterwards.
func TestInitBesideARunningDirectorSucceedsBeforeTheKeyIsCopied(t *testing.T) {
	const flags = " init --address 10.9.0.100:80 --peers 10.9.0.2,10.9.0.3 --mode auto --sticky=false"
	newPair := func(t *testing.T) (l sarulab.SSHHosts, d1, d2 *sarulab.Node) {
		l, d1, d2, _ = newInitHosts(t)
		l.Install(d1, "saru", `exec `+released.Binaries(t, released.Newest).Saru+` "$@"`)
		l.Expect(d1, "saru"+flags, 0)
		startAfterInit(l, d1, "saru")
		l.AwaitBuckets("one serves", l.SharedBy(1))
		return l, d1, d2
	}
	// The mode of the running director must be taken, or it would stay out.
	t.Run("the key is copied", func(t *testing.T) {
		need.LongCase(t)
		l, d1, d2 := newPair(t)
		l.Expect(d2, "saru"+flags, 0, `^wrote +/etc/saru/saru.toml`, "TO DO: 10.9.0.2 runs with another key")
		l.Write(d2, "/etc/saru/cluster.key", l.Read(d1, "/etc/saru/cluster.key"))
		startAfterInit(l, d2, "saru")
		l.AwaitBuckets("both serve", l.SharedBy(2))
		l.AwaitHealthy(d2, 2)
	})
	t.Run("the task is done", func(t *testing.T) {
		l, d1, d2 := newPair(t)
		task := findAdvice(l, d2, "saru"+flags+" --start", "(?s)TO DO: .*?"+importCommandPattern+".*NOT STARTED")
		if calls := l.Read(d2, "/run/systemctl"); calls != "enable saru.target\n" {
			t.Fatalf("with its own key the director must not start; systemctl got %q", calls)
		}
		runImportCommand(l, d1, d2, task)
		l.AwaitBuckets("both serve", l.SharedBy(2))
	})
}

// A router sends the address to eth0, although it lies in the network of eth1.
func TestInitServesRoutedAddressInAnotherInterfacesNetwork(t *testing.T) {
	need.Long(t)
	const flags = " init --address 192.168.6.100:80 --interface eth0 --peers 10.9.0.2,10.9.0.3 --mode auto --sticky=false"
	l, d1, d2, router := newInitHosts(t)
	l.AddBridge("br1")
	l.PlugInside(d1.NS, "eth1", "in1", "192.168.6.2")
	l.PlugInside(d2.NS, "eth1", "in2", "192.168.6.3")
	l.RunIn(router.NS, "ip route add 192.168.6.100 dev eth0")

	// The line gives the same mode in both versions, so the two directors are one cluster.
	old := released.Binaries(t, released.Newest).Saru
	l.Expect(d1, old+flags, 0)
	l.Write(d2, "/etc/saru/cluster.key", l.Read(d1, "/etc/saru/cluster.key"))
	l.Expect(d2, "saru"+flags, 0, `^wrote +/etc/saru/saru.toml`, "TO DO: 192.168.6.100 is in the network 192.168.6.0/24 of eth1")
	l.Expect(d2, "saru"+flags, 0, `^kept +/etc/saru/saru.toml`)
	startAfterInit(l, d1, old)
	startAfterInit(l, d2, "saru")
	l.AwaitBuckets("both serve", l.SharedBy(2))
	l.Eventually("all clients are served", func() string {
		for range 20 {
			err := sarulab.InNamespace(router.NS, func() error {
				conn, err := net.DialTimeout("tcp", "192.168.6.100:80", time.Second)
				if err != nil {
					return err
				}
				return conn.Close()
			})
			if err != nil {
				return err.Error()
			}
		}
		return ""
	})

	// Where the interface was a mistake, the task corrects it.
	l.Must(os.Remove(l.Path(d2, "/etc/saru/saru.toml")))
	l.StopCleanly(d1)
	l.StopCleanly(d2)
	l.Expect(d2, "saru"+flags, 0, "name eth1 as the interface.*--interface.*--force")
	l.Expect(d2, "saru"+strings.Replace(flags, "eth0", "eth1", 1)+" --force >/run/out; ! grep 'TO DO' /run/out && cat /etc/saru/saru.toml", 0, `^interface += "eth1"`)
}
