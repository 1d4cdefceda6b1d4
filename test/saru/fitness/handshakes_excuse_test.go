package main

import (
	"fmt"
	"net"
	"testing"
	"time"

	"saru/test/need"
)

func TestOneAdmittedClientDoesNotKeepTheOthersOnAFailingOwner(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newRemoteClientLab(t, 2, ownerKeys)
	d1 := l.nodes[0]
	l.startHealthy()
	l.keepCalling(l.host, remoteClient4, vip4, 80)
	d1.await(hasAnsweredClients, answersClients)
	l.must(d1.sh(addRule("input", "tcp dport 80 ip saddr != "+remoteClient4+" drop")))

	// These clients have never been here, and wait for long enough to repeat their SYNs.
	l.script(l.host, "ip route add local 10.9.0.192/27 dev lo")
	for i := range 30 {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(fmt.Sprint("10.9.0.", 193+i))}, Timeout: 1500 * time.Millisecond}
		l.goUntilCleanup(func() {}, func() {
			_ = inNamespace(l.host, func() error {
				for range 20 {
					if c, err := dialer.DialContext(t.Context(), "tcp", net.JoinHostPort(vip4, "80")); err == nil {
						return c.Close()
					}
				}
				return nil
			})
		})
	}
	l.awaitBuckets("the standby takes over", servedWithout(d1))
}
