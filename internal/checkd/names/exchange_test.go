package names

import (
	"errors"
	"fmt"
	"net"
	"testing"
	"time"
)

// Three such waits in each of two attempts would use up the whole lookup.
func TestServerFailureOverUDPEndsTheWaitForTCP(t *testing.T) {
	if !onOwnMachine(t, map[string]string{"resolv.conf": "nameserver 127.0.0.2\noptions attempts:1\n"}) {
		return
	}
	(&nameServer{tcp: "silent"}).start(t, "127.0.0.2")
	start := time.Now()
	a := NewResolver(net.DefaultResolver, nil).Lookup(t.Context(), Query{Name: "web.broken.test."})
	if took := time.Since(start); !errors.Is(a.Err, errServerFailure) || took > 8*retryDelay {
		t.Errorf("after %v the error is %v", took, a.Err)
	}
}

// The targets are asked for over UDP first.
func TestFailingTargetsDoNotWaitForTCP(t *testing.T) {
	if !onOwnMachine(t, nil) {
		return
	}
	const failing = 24
	for _, domain := range []string{"broken.test.", "refused.test."} {
		t.Run(domain, func(t *testing.T) {
			lines := srvLines(1, 0)
			for i := range failing {
				lines = append(lines, fmt.Sprintf("%s. SRV 1 1 80 t%d.%s", webSRV.Name, i, domain))
			}
			r := (&nameServer{lines: lines, tcp: "silent"}).start(t, "127.0.0.1")
			start := time.Now()
			a := r.Lookup(t.Context(), webSRV)
			if took := time.Since(start); len(a.Endpoints) != 1 || len(a.UnresolvedTargets) != failing || took > 8*retryDelay {
				t.Errorf("after %v there are %d endpoints and %d unresolved targets", took, len(a.Endpoints), len(a.UnresolvedTargets))
			}
		})
	}
}
