package main

import (
	"net"
	"testing"

	"saru/test/testnet"
)

const localInit = "saru init --address 10.9.0.100 --mode flood --peers 10.9.0.3"

// takePort closes each connection to a TCP port, as Docker Swarm does with a stranger's.
func (n *node) takePort(port string) {
	var listener net.Listener
	n.must(testnet.Within(n.ns, func() (err error) {
		listener, err = net.Listen("tcp4", ":"+port)
		return err
	}))
	n.goUntilCleanup(func() { listener.Close() }, func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			conn.Close()
		}
	})
}

func TestTakenPortIsNamedAndItsRemedyWorks(t *testing.T) {
	l, d1, d2, _ := newInitLab(t)
	d2.takePort("7946")
	l.expect(d1, localInit+" --dry_run", 0, "another program has port 7946 there")
	d1.takePort("7946")
	l.expect(d1, localInit+" >/run/out; cat /run/out; ! grep cluster.name /run/out", 0, "TCP port 7946 is in use.*10.9.0.3:17946")
	l.expect(d1, "saru check", 0, "WARNING +TCP port 7946 is in use")
	l.expect(d1, localInit+":65535", 2, "from 1 to 65534")
	l.expect(d1, localInit+":17946,10.9.0.4:18946", 2, "one port")
	l.expect(d1, localInit+":17946 --force", 0)
	l.expect(d1, "saru push --ssh $ssh", 0)
	l.startAfterInit(d1, "saru")
	l.startAfterInit(d2, "saru")
	l.awaitBuckets("both serve", l.sharedBy(2))
	l.expect(d1, "saru check >/run/out && cat /run/out && ! grep 'in use' /run/out", 0, "17946")
}

func TestTakenPortsOfTheOtherDaemonsAreNamed(t *testing.T) {
	l, d1, _, _ := newInitLab(t)
	d1.takePort("8849")
	d1.takePort("7944")
	l.expect(d1, "saru init --address 10.9.0.100:80 --servers 10.9.0.21 --peers 10.9.0.3", 0, "8849 is in use", "7944 is in use")
}

func TestRoutedLocalServersAreAskedToProbeTheMTU(t *testing.T) {
	l, d1, _, _ := newInitLab(t)
	l.expect(d1, "saru init --routed --address 192.0.2.10:80 --peers 10.9.0.3", 0, "WARNING.*sysctl net.ipv4.tcp_mtu_probing=1")
	l.expect(d1, "sysctl net.ipv4.tcp_mtu_probing=1 && ! saru check | grep mtu_probing", 0)
}
