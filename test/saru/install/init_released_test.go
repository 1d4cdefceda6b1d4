package main

import (
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"saru/test/need"
	"saru/test/released"
)

// newInitLab returns machines without files. Their systemctl only notes its arguments in /run/systemctl.
func newInitLab(t *testing.T) (l pushLab, d1, d2, d3 *node) {
	l, d1, d2, d3 = newPushLab(t)
	for _, n := range l.nodes {
		l.must(os.RemoveAll(l.path(n, "/etc/saru")))
		l.install(n, "../bin/systemctl", `echo "$@" >>/run/systemctl`)
		l.install(n, "../bin/ssh", `exec `+l.login()+` "$1" "PATH=/usr/local/sbin:\$PATH; $(shift; echo "$@")"`)
	}
	l.startNameServers("tcp", ":80")
	return l, d1, d2, d3
}

// In 0.2.0 the operator could run init on each director, and copy the key afterwards.
func TestInitBesideARunningDirectorSucceedsBeforeTheKeyIsCopied(t *testing.T) {
	const flags = " init --address 10.9.0.100:80 --peers 10.9.0.2,10.9.0.3"
	newPair := func(t *testing.T, r released.Release) (l pushLab, d1, d2 *node) {
		l, d1, d2, _ = newInitLab(t)
		l.install(d1, "saru", `exec `+released.Binaries(t, r).Saru+` "$@"`)
		l.expect(d1, "saru"+flags, 0)
		l.startAfterInit(d1, "saru")
		l.awaitBuckets("one serves", l.sharedBy(1))
		return l, d1, d2
	}
	released.Since(released.V020).ForEach(t, func(t *testing.T, r released.Release) {
		// The mode of the running director must be taken, or it would stay out.
		t.Run("the key is copied", func(t *testing.T) {
			need.LongCase(t)
			l, d1, d2 := newPair(t, r)
			l.expect(d2, "saru"+flags, 0, `^wrote +/etc/saru/saru.toml`, "TO DO: 10.9.0.2 runs with another key")
			l.write(d2, "/etc/saru/cluster.key", l.read(d1, "/etc/saru/cluster.key"))
			l.startAfterInit(d2, "saru")
			l.awaitBuckets("both serve", l.sharedBy(2))
			l.awaitHealthy(d2, 2)
		})
		t.Run("the task is done", func(t *testing.T) {
			released.LongUnlessNewest(t, r)
			l, d1, d2 := newPair(t, r)
			task := l.findAdvice(d2, "saru"+flags+" --start", "(?s)TO DO: .*?"+importCommandPattern+".*NOT STARTED")
			if calls := l.read(d2, "/run/systemctl"); calls != "enable saru.target\n" {
				t.Fatalf("with its own key the director must not start; systemctl got %q", calls)
			}
			l.runImportCommand(d1, d2, task)
			l.awaitBuckets("both serve", l.sharedBy(2))
		})
	})
}

// A router sends the address to eth0, although it lies in the network of eth1.
func TestInitServesRoutedAddressInAnotherInterfacesNetwork(t *testing.T) {
	need.Long(t)
	const flags = " init --address 192.168.6.100:80 --interface eth0 --peers 10.9.0.2,10.9.0.3"
	l, d1, d2, router := newInitLab(t)
	l.addBridge("br1")
	l.plugInside(d1.ns, "eth1", "in1", "192.168.6.2")
	l.plugInside(d2.ns, "eth1", "in2", "192.168.6.3")
	l.run(router.ns, "ip route add 192.168.6.100 dev eth0")

	// The line gives the mode that it gave in 0.2.0, so the two directors are one cluster.
	old := released.Binaries(t, released.V020).Saru
	l.expect(d1, old+flags, 0)
	l.write(d2, "/etc/saru/cluster.key", l.read(d1, "/etc/saru/cluster.key"))
	l.expect(d2, "saru"+flags, 0, `^wrote +/etc/saru/saru.toml`, "TO DO: 192.168.6.100 is in the network 192.168.6.0/24 of eth1")
	l.expect(d2, "saru"+flags, 0, `^kept +/etc/saru/saru.toml`)
	l.startAfterInit(d1, old)
	l.startAfterInit(d2, "saru")
	l.awaitBuckets("both serve", l.sharedBy(2))
	l.eventually("all clients are served", func() string {
		for range 20 {
			err := inNamespace(router.ns, func() error {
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
	l.must(os.Remove(l.path(d2, "/etc/saru/saru.toml")))
	l.stopCleanly(d1)
	l.stopCleanly(d2)
	l.expect(d2, "saru"+flags, 0, "name eth1 as the interface.*--interface.*--force")
	l.expect(d2, "saru"+strings.Replace(flags, "eth0", "eth1", 1)+" --force >/run/out; ! grep 'TO DO' /run/out && cat /etc/saru/saru.toml", 0, `^interface += "eth1"`)
}
