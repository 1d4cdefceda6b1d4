package syncd

import (
	"strings"
	"testing"
	"time"

	"saru/test/need"
	"saru/test/testnet"
)

// A persistent client keeps one connection open for longer than the persistence timeout,
// and its director dies. Its next connection meets the same real server.
func TestOpenConnectionKeepsItsClientsServer(t *testing.T) {
	need.Long(t)
	const timeout = 20 * time.Second
	l := newRealLAN(t)
	for i := range 2 {
		l.run(i, "ipvsadm", "-E", "-t", testVIP+":80", "-s", "rr", "-p", "20")
		l.start(i)
	}
	l.serve()
	l.via(0)
	l.synced(0, 1)
	long := l.dial()
	echo(t, long, "by d1")
	testnet.Await(t, "d2's kernel has the connection", func() bool { return strings.Contains(l.listing(1), "ESTABLISHED") })
	l.stop(0)
	l.via(1)
	// From now on only a template leads to the real server.
	l.run(1, "ipvsadm", "-e", "-t", testVIP+":80", "-r", "10.97.0.4:80", "-g", "-w", "0")
	time.Sleep(2 * timeout)
	echo(t, long, "by d2")
	echo(t, l.dial(), "a second connection")
}
