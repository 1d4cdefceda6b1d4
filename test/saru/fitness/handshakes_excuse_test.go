package fitness

import (
	"fmt"
	"net"
	"testing"
	"time"

	"saru/test/need"
	"saru/test/saru/sarulab"
)

func TestOneAdmittedClientDoesNotKeepTheOthersOnAFailingOwner(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.NewRemoteClientLab(t, 2, sarulab.OwnerKeys)
	d1 := l.Nodes[0]
	l.StartHealthy()
	l.KeepCalling(l.Host, sarulab.RemoteClient4, sarulab.VIP4, 80)
	d1.Await(hasAnsweredClients, sarulab.AnswersClients)
	l.Must(d1.Sh(sarulab.AddRule("input", "tcp dport 80 ip saddr != "+sarulab.RemoteClient4+" drop")))

	// These clients have never been here, and wait for long enough to repeat their SYNs.
	l.Script(l.Host, "ip route add local 10.9.0.192/27 dev lo")
	for i := range 30 {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(fmt.Sprint("10.9.0.", 193+i))}, Timeout: 1500 * time.Millisecond}
		l.GoUntilCleanup(func() {}, func() {
			_ = sarulab.InNamespace(l.Host, func() error {
				for range 20 {
					if c, err := dialer.DialContext(t.Context(), "tcp", net.JoinHostPort(sarulab.VIP4, "80")); err == nil {
						return c.Close()
					}
				}
				return nil
			})
		})
	}
	l.AwaitBuckets("the standby takes over", sarulab.ServedWithout(d1))
}
