package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"testing"

	"saru/internal/control"
	"saru/internal/saru/api"
	"saru/test/lab"
	"saru/test/need"
)

// Two directors serve LVS-NAT one at a time, on a switch that floods nothing. No flow is lost
// in a move, a power cut or the failback, and no handshake in the move.
func TestSingleModeKeepsConnections(t *testing.T) {
	need.Long(t)
	s := newSite(t, lab.Topology{
		Name: "single", Directors: 2, RealServers: 2, Clients: 1, NoFlood: true, Gateway: inside,
		Services: []lab.Service{{Proto: "tcp", Port: talkPort, Forward: lab.Masq}},
	}, setup{share: "mode = 'single'\nprefer = ['d1', 'd2']\n" + insideShare})
	d1, d2, client := s.lab.Directors[0], s.lab.Directors[1], s.lab.Clients[0]
	for _, r := range s.lab.RealServers {
		var ln net.Listener
		if err := r.Do(func() (err error) { ln, err = net.ListenTCP("tcp4", &net.TCPAddr{Port: talkPort}); return err }); err != nil {
			t.Fatal(err)
		}
		s.accept(ln, func(c net.Conn) { _, _ = io.Copy(c, c) })
	}
	s.ownedBy(d1)
	k := s.talks()
	k.begin(client, 6)

	if err := client.Netem(0, delay); err != nil {
		t.Fatal(err)
	}
	o := s.opener(client, newcomersRate/5)
	o.goOn("d1 has the share")
	for _, d := range []*lab.Director{d2, d1} {
		if out, err := d2.Run(t.Context(), s.bin.Saru, "move", "1", d.Name, "--config", s.config(d2, "saru")); err != nil {
			t.Fatalf("move to %s: %v: %s", d.Name, err, out)
		}
		s.ownedBy(d)
		k.allAnswered("moved to " + d.Name)
	}
	o.finish()
	o.noneFailed()

	if err := d1.PowerCut(); err != nil {
		t.Fatal(err)
	}
	s.off[d1.Name] = true
	s.ownedBy(d2)
	k.begin(client, 6)
	k.allAnswered("after the power cut")

	if err := d1.Boot(); err != nil {
		t.Fatal(err)
	}
	s.start(d1)
	delete(s.off, d1.Name)
	s.ownedBy(d1)
	k.allAnswered("after the failback")
}

// Under direct routing, handshakes begin at the old owner and end at the new one. The scan
// that saru asks for at the move never ends, as on a machine that is too busy.
func TestSingleModeKeepsHandshakes(t *testing.T) {
	need.Long(t)
	s := newSite(t, lab.Topology{
		Name: "handshakes", Directors: 2, RealServers: 2, Clients: 1, NoFlood: true,
		Services: []lab.Service{{Proto: "tcp", Port: talkPort}},
	}, setup{share: "mode = 'single'\nprefer = ['d1', 'd2']"})
	d1, d2, client := s.lab.Directors[0], s.lab.Directors[1], s.lab.Clients[0]
	run := func(n *lab.Node, argv ...string) {
		t.Helper()
		if out, err := n.Run(t.Context(), argv...); err != nil {
			t.Fatalf("%v: %v: %s", argv, err, out)
		}
	}
	s.serveEcho(talkPort)
	s.ownedBy(d1)
	s.holdBack(s.socket(d1, "syncd"), "/handshakes")
	k := s.talks()
	k.begin(client, 3)
	k.allAnswered("before the move")

	run(client, "nft", "add table ip slow; add chain ip slow out { type filter hook output priority 0; }; add rule ip slow out tcp flags & ack == ack drop")
	k.begin(client, 6)
	run(d2.Node, s.bin.Saru, "move", "1", d2.Name, "--config", s.config(d2, "saru"))
	s.ownedBy(d2)
	run(client, "nft", "delete table ip slow")
	k.allAnswered("after the move")
}

// holdBack puts a proxy before a control socket. It never answers requests for one path.
func (s *site) holdBack(socket, path string) {
	s.t.Helper()
	behind := socket + ".real"
	if err := os.Rename(socket, behind); err != nil {
		s.t.Fatal(err)
	}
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

// ownedBy waits until all running directors are ready, and name the same owner.
func (s *site) ownedBy(owner *lab.Director) {
	s.t.Helper()
	s.eventually(owner.Name+" has the share", func() error {
		for _, d := range s.serving() {
			var st api.Status
			err := control.NewClient(s.socket(d, "saru")).Get(s.t.Context(), "/status", &st)
			if err != nil || st.State != "ready" || st.Share.Owner != owner.Name {
				return fmt.Errorf("%s is %s %s, and names the owner %q: %v", d.Name, st.State, st.Why, st.Share.Owner, err)
			}
		}
		return nil
	})
}
