package console

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"saru/internal/control"
	"saru/test/lab"
)

const checkdServices = `
[check.port]
connect = {}
[[service]]
name = "storefront"
listen = "10.9.0.100:80"
servers = ["10.9.0.21 weight=2", "10.9.0.22-23"]
check = "port"
[[service]]
name = "api"
listen = "10.9.0.100:8080"
servers = "10.9.0.21-22"
check = "port"
`

// The console shows a real syncd and checkd. Their answers are saved for the other tests.
func TestConsoleShowsRealSyncdAndCheckd(t *testing.T) {
	s := newSite(t, lab.Topology{Directors: 2, RealServers: 3, Clients: 1})
	if !lab.HasIPVS() {
		t.Fatal(lab.ErrNoIPVS)
	}
	for _, r := range s.RealServers[:2] {
		s.must(r.Sysctl("net.ipv4.conf.all.arp_ignore", "1"))
		s.must(r.Sysctl("net.ipv4.conf.all.arp_announce", "2"))
		_, err := r.Run(t.Context(), "ip", "address", "replace", "10.9.0.100/32", "dev", "lo")
		s.must(err)
		s.serve(r, "tcp4", ":80", http.NotFoundHandler())
		s.serve(r, "tcp4", ":8080", http.NotFoundHandler())
	}
	for _, d := range s.Directors {
		s.startDaemon(d, "checkd", checkdServices+"[control]")
		s.startDaemon(d, "syncd", fmt.Sprintf("[sync]\nnode = %q\ninterface = 'eth0'\nkey_file = %q\n[control]", d.Name, s.keyFile()))
	}
	d1 := s.Directors[0]
	s.startSaru(d1, d1.Name, "[share]\naddresses = ['10.9.0.100']\ninterface = 'eth0'\n[timing]\nlease = '6s'")
	_, address, token := s.startConsole()
	shows := func(panel, pattern string) {
		t.Helper()
		s.await(pattern, func() string { return s.get(address+"api/"+panel, token) })
	}
	shows("cluster", "all 256 buckets have an acceptor")
	shows("services?find=down", `"servers_up": 4.*10.9.0.23:80`)
	for range 4 {
		s.must(s.Clients[0].Do(func() error {
			c, err := net.DialTimeout("tcp", "10.9.0.100:80", time.Minute)
			if err == nil {
				t.Cleanup(func() { c.Close() })
			}
			return err
		}))
	}
	shows("connections?find=10.9.0.11", `(ESTABLISHED.*){4}`)
	shows("connections?find=10.9.0.12", `^\[\]`)
	shows("services", `"connections": [1-4]`)
	shows("mirror", `"connections": 4,`)

	var metrics string
	for _, port := range []string{"9645", "9646", "9647"} {
		metrics += s.get("http://127.0.0.1:"+port+"/metrics", "")
	}
	s.must(os.WriteFile(filepath.Join(s.outDir, "metrics"), []byte(metrics), 0o644))
	for _, resource := range []string{"syncd/status", "syncd/conns", "checkd/status"} {
		daemon, route, _ := strings.Cut(resource, "/")
		body, err := control.NewClient(socketPath(d1, daemon)).Do(t.Context(), http.MethodGet, "/"+route, nil)
		s.must(err)
		s.must(os.MkdirAll(filepath.Join(s.outDir, daemon), 0o755))
		f, err := os.Create(filepath.Join(s.outDir, resource))
		s.must(err)
		_, err = f.ReadFrom(body)
		s.must(errors.Join(err, f.Close(), body.Close()))
	}
}
