package realipvs

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"testing"

	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// Two directors serve LVS-NAT one at a time, on a switch that floods nothing. No flow is lost
// in a move, a power cut or the failback, and no handshake in the move.
func TestSingleModeKeepsConnections(t *testing.T) {
	need.Long(t)
	s := newIPVSCluster(t, lab.Topology{
		Name: "single", Directors: 2, RealServers: 2, Clients: 1, NoFlood: true, Gateway: insideGateway,
		Services: []lab.Service{{Proto: "tcp", Port: echoPort, Forward: lab.Masq}},
	}, clusterOptions{shareConfig: "mode = 'single'\nprefer = ['d1', 'd2']\n" + insideConfig})
	d1, d2, client := s.lab.Directors[0], s.lab.Directors[1], s.lab.Clients[0]
	s.serveEcho(echoPort)
	s.awaitOwner(d1)
	k := s.newEchoFlows()
	k.openFlows(client, 6)

	s.must(client.Netem(0, linkDelay))
	o := s.startDialer(client, newConnRate/5)
	o.awaitProgress("d1 has the share")
	for _, d := range []*lab.Director{d2, d1} {
		if out, err := d2.Run(t.Context(), s.bin.Saru, "move", "1", d.Name, "--config", s.configPath(d2, "saru")); err != nil {
			t.Fatalf("move to %s: %v: %s", d.Name, err, out)
		}
		s.awaitOwner(d)
		k.awaitAllAnswered("moved to " + d.Name)
	}
	o.finish()
	o.assertNoneFailed()

	s.must(d1.PowerCut())
	s.outOfService[d1.Name] = true
	s.awaitOwner(d2)
	k.openFlows(client, 6)
	k.awaitAllAnswered("after the power cut")

	s.must(d1.Boot())
	s.startDirector(d1)
	delete(s.outOfService, d1.Name)
	s.awaitOwner(d1)
	k.awaitAllAnswered("after the failback")
}

// Under direct routing, handshakes begin at the old owner and end at the new one. The scan
// that saru asks for at the move never ends, as on a machine that is too busy.
func TestSingleModeKeepsHandshakes(t *testing.T) {
	need.Long(t)
	s := newIPVSCluster(t, lab.Topology{
		Name: "handshakes", Directors: 2, RealServers: 2, Clients: 1, NoFlood: true,
		Services: []lab.Service{{Proto: "tcp", Port: echoPort}},
	}, clusterOptions{shareConfig: "mode = 'single'\nprefer = ['d1', 'd2']"})
	d1, d2, client := s.lab.Directors[0], s.lab.Directors[1], s.lab.Clients[0]
	s.serveEcho(echoPort)
	s.awaitOwner(d1)
	s.blockControlPath(s.socketPath(d1, "syncd"), "/handshakes")
	k := s.newEchoFlows()
	k.openFlows(client, 3)
	k.awaitAllAnswered("before the move")

	s.runOn(client, "nft", "add table ip slow; add chain ip slow out { type filter hook output priority 0; }; add rule ip slow out tcp flags & ack == ack drop")
	k.openFlows(client, 6)
	s.runOn(d2.Node, s.bin.Saru, "move", "1", d2.Name, "--config", s.configPath(d2, "saru"))
	s.awaitOwner(d2)
	s.runOn(client, "nft", "delete table ip slow")
	k.awaitAllAnswered("after the move")
}

// blockControlPath puts a proxy in front of a control socket. The proxy never answers requests
// for one path.
func (s *ipvsCluster) blockControlPath(socket, path string) {
	s.t.Helper()
	behind := socket + ".real"
	s.must(os.Rename(socket, behind))
	ln, err := net.Listen("unix", socket)
	if err != nil {
		s.t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "control"})
	proxy.Transport = &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", behind) },
	}
	mux := http.NewServeMux()
	mux.Handle("/", proxy)
	mux.HandleFunc(path, func(http.ResponseWriter, *http.Request) { <-s.t.Context().Done() })
	server := &httptest.Server{Listener: ln, Config: &http.Server{Handler: mux}}
	server.Start()
	s.t.Cleanup(server.Close)
}

// awaitOwner waits until all running directors are ready, and name the same owner.
func (s *ipvsCluster) awaitOwner(owner *lab.Director) {
	s.t.Helper()
	s.eventually(owner.Name+" has the share", func() error {
		for _, d := range s.servingDirectors() {
			st, err := s.askSaru(d)
			if err != nil || st.State != "ready" || st.Share.Owner != owner.Name {
				return fmt.Errorf("%s is %s %s, and names the owner %q: %v", d.Name, st.State, st.StateReason, st.Share.Owner, err)
			}
		}
		return nil
	})
}
