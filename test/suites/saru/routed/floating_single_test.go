package routed

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// A providerPair is a pair in mode single that runs the example script. Its host has a mock of the
// provider's API, in which d1 is the server 1, and d2 the server 11.
type providerPair struct {
	*sarulab.ClientLAN
	server, assignments atomic.Int64
	// isLocked makes the API refuse assignments.
	isLocked atomic.Bool
}

func newProviderPair(t *testing.T) *providerPair {
	need.Programs(t, "curl")
	l := &providerPair{ClientLAN: sarulab.NewClientLAN(t, 2, "mode = 'single'\nprefer = ['d1', 'd2']")}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /floating_ips/7", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "{\"floating_ip\": {\n  \"id\": 7,\n  \"server\": %d\n}}\n", l.server.Load())
	})
	mux.HandleFunc("POST /floating_ips/7/actions/assign", func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Server int64 }
		if l.isLocked.Load() || r.Header.Get("Authorization") != "Bearer secret" || json.NewDecoder(r.Body).Decode(&body) != nil {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		l.assignments.Add(1)
		l.server.Store(body.Server)
	})
	listener := l.Listen(l.Host, "tcp4", "10.9.0.9:8080")
	server := &http.Server{Handler: mux}
	l.GoUntilCleanup(func() { server.Close() }, func() { server.Serve(listener) })
	for i, n := range l.Nodes {
		text := fmt.Sprintf("API=http://%s\nTOKEN=secret\nFLOATING_IP_ID=7\nSERVER_ID=%d\n", listener.Addr(), 1+10*i)
		l.Must(os.WriteFile(n.Conf+".api", []byte(text), 0o600))
	}
	return l
}

func (l *providerPair) formatClaim(n *sarulab.Node) string {
	script, err := filepath.Abs("../../../../packaging/claim-floating-ip")
	l.Must(err)
	return fmt.Sprintf("%q %q", script, n.Conf+".api")
}

func (l *providerPair) awaitAddressAt(want int64) {
	l.Helper()
	l.Eventually(fmt.Sprint("the address leads to server ", want), func() string {
		if got := l.server.Load(); got != want {
			return fmt.Sprint("it leads to ", got)
		}
		return ""
	})
}

func TestExampleScriptClaimsTheFloatingAddressOnce(t *testing.T) {
	l := newProviderPair(t)
	d1 := l.Nodes[0]
	l.server.Store(11)
	l.isLocked.Store(true)
	if d1.Sh("no_proxy='*' "+l.formatClaim(d1)) == nil {
		t.Error("a refused call counts as a success")
	}
	l.isLocked.Store(false)
	for range 2 {
		l.Must(d1.Sh("no_proxy='*' " + l.formatClaim(d1)))
	}
	if l.server.Load() != 1 || l.assignments.Load() != 1 {
		t.Errorf("server %d has the address after %d assignments", l.server.Load(), l.assignments.Load())
	}
}

func TestFloatingAddressReturnsToTheSingleOwnerAfterASplit(t *testing.T) {
	need.Long(t)
	l := newProviderPair(t)
	// Like a cloud, the switch passes only IPv4 between the directors, and ARP for their own addresses.
	l.Script(l.SwitchNS, `nft 'table bridge cloud { chain pass { type filter hook forward priority 0; policy drop;
		iifname host accept; oifname host accept; ether type ip accept; arp daddr ip 10.9.0.0/28 accept; }; }'`)
	for _, n := range l.Nodes {
		n.EditOwnConfig("[share]", fmt.Sprintf("[notify]\nmaster = '%s'\ntimeout = '10s'\n[share]", l.formatClaim(n)))
		l.RunIn(n.NS, "ip route add default via 10.9.0.9")
	}
	l.StartHealthy()
	l.awaitAddressAt(1)
	// This outlasts two ARP checks.
	l.CheckVerdictStays(20*time.Second, verdict.Healthy)

	l.Script(l.SwitchNS, "nft insert rule bridge cloud pass iifname != host oifname != host ether type ip drop")
	l.awaitAddressAt(11)
	l.Script(l.SwitchNS, "nft insert rule bridge cloud pass ether type ip accept")
	l.awaitAddressAt(1)
	l.Nodes[0].Await(sarulab.IsServedBy("d1"), sarulab.IsHealthy)
}
