package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/internal/saru/settings"
	"saru/membership"
)

// keptPort is the port of the servers whose connections stay open.
const keptPort = "8080"

// pastLingering is longer than a bucket without connections lingers, and resets are suppressed in it.
const pastLingering = membership.DefaultLinger + settings.LocalResetDelay + time.Second

// A keepLab has directors in an active mode, and a client that holds connections to them. Its
// lease outlasts the stalls of a busy machine, since a failover would end connections.
type keepLab struct {
	*modeLab
	// client is the namespace from which connections are opened.
	client netns.NsHandle
	held   []*heldConn
}

func newKeepLab(t *testing.T, directors int, mode, keys string) *keepLab {
	l := &keepLab{modeLab: newModeLab(t, directors, fmt.Sprintf("mode = '%s'\n%s", mode, keys))}
	l.editConfig(pace.lease.String(), (4 * pace.lease).String())
	if mode != "forward" {
		l.setFlooding("on", l.nodes...)
	}
	l.client = l.host
	return l
}

// serveInGo starts a server in ns that answers each request with name, and keeps the connection.
// The answer for /large is longer than a packet.
func (l *keepLab) serveInGo(ns netns.NsHandle, name string) {
	for network, addr := range map[string]string{"tcp4": "0.0.0.0:", "tcp6": "[::]:"} {
		var ln net.Listener
		l.must(inNamespace(ns, func() (err error) {
			ln, err = (&net.ListenConfig{KeepAlive: -1}).Listen(l.Context(), network, addr+keptPort)
			return err
		}))
		srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/large" {
				fmt.Fprint(w, strings.Repeat(" ", 20_000))
			}
			fmt.Fprint(w, name)
		})}
		l.goUntilCleanup(func() { srv.Close() }, func() { srv.Serve(ln) })
	}
}

func (l *keepLab) serveOnAllInGo() {
	for _, n := range l.nodes {
		l.serveInGo(n.ns, n.name)
	}
}

// startNginx starts an nginx that answers with the director's name, on one socket for both
// address families.
func (n *node) startNginx() {
	conf := filepath.Join(n.dir, n.name+".nginx")
	n.must(os.WriteFile(conf, fmt.Appendf(nil, `daemon off; master_process off; pid %s.pid;
events { worker_connections 2000; }
http {
	access_log off; keepalive_timeout 1h; keepalive_requests 1000000;
	server { listen [::]:%s ipv6only=off; return 200 %s; }
}`, conf, keptPort, n.name), 0o600))
	cmd := exec.Command("nginx", "-e", "stderr", "-c", conf)
	cmd.Stderr = os.Stderr
	n.must(inNamespace(n.ns, cmd.Start))
	n.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	n.eventually("nginx listens", func() string {
		if !strings.Contains(n.run(n.ns, "ss -Hltn"), ":"+keptPort) {
			return "no socket"
		}
		return ""
	})
}

// A heldConn is a client's connection, with the name of the director that first answered on it.
type heldConn struct {
	net.Conn
	director string
}

func (c *heldConn) ask(path string) (director string, _ error) {
	c.SetDeadline(time.Now().Add(3 * answerTimeout))
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: lab\r\n\r\n", path); err != nil {
		return "", err
	}
	answer, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	return strings.TrimSpace(string(body)), err
}

// check returns an error unless the connection's own director answers.
func (c *heldConn) check(path string) error {
	if by, err := c.ask(path); err != nil || by != c.director {
		return fmt.Errorf("the connection from %v to %s is answered by %q: %w", c.LocalAddr(), c.director, by, err)
	}
	return nil
}

// open opens count connections, half in each address family.
func (l *keepLab) open(count int) (conns []*heldConn) {
	l.Helper()
	l.must(inNamespace(l.client, func() error {
		for i := range count {
			dialer := net.Dialer{Timeout: 3 * answerTimeout, KeepAlive: -1}
			conn, err := dialer.Dial("tcp", net.JoinHostPort([]string{vip4, vip6}[i%2], keptPort))
			if err != nil {
				return err
			}
			l.Cleanup(func() { conn.Close() })
			c := &heldConn{Conn: conn}
			if c.director, err = c.ask("/"); err != nil {
				return err
			}
			conns = append(conns, c)
		}
		return nil
	}))
	return conns
}

// hold opens connections that stay idle until checkHeld, and checks that they go to just the
// given directors.
func (l *keepLab) hold(to ...*node) {
	l.Helper()
	conns, by := l.open(60), map[string]int{}
	for _, c := range conns {
		by[c.director]++
	}
	for _, n := range to {
		if by[n.name] == 0 || len(by) != len(to) {
			l.Fatalf("new connections went to %v, want %d directors with %s", by, len(to), n.name)
		}
	}
	l.held = append(l.held, conns...)
}

// checkHeld checks that each held connection is answered by its own director.
func (l *keepLab) checkHeld(path string) {
	l.Helper()
	for _, c := range l.held {
		l.must(c.check(path))
	}
}

// talk opens connections on which requests go on until the test ends, and fails it if one is lost.
func (l *keepLab) talk() {
	conns, stop := l.open(10), make(chan struct{})
	l.goUntilCleanup(func() { close(stop) }, func() {
		for {
			for _, c := range conns {
				if err := c.check("/"); err != nil {
					l.Error("while talking:", err)
					return
				}
			}
			select {
			case <-stop:
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
}

// awaitShare waits until the share in the director's status satisfies f.
func (n *node) awaitShare(what string, f func(*api.ShareStatus) bool) {
	n.Helper()
	n.eventually(n.name+" "+what, func() string {
		if st, err := n.status(); err != nil || !f(&st.Share) {
			return fmt.Sprintf("%+v, %v", st.Share, err)
		}
		return ""
	})
}

// startAndHold starts d1 alone and holds connections to it. Then it starts d2.
func (l *keepLab) startAndHold() (d1, d2 *node) {
	l.Helper()
	d1, d2 = l.nodes[0], l.nodes[1]
	d1.start()
	l.awaitBuckets("d1 serves", l.sharedBy(1))
	l.hold(d1)
	d2.start()
	l.awaitBuckets("both serve", l.isEvenlyShared)
	return d1, d2
}

// linkNamespaces makes router the gateway of host, over a link from down0 to eth0. Their addresses
// end in 1 and 2.
func (l *keepLab) linkNamespaces(router, host netns.NsHandle, prefix4, prefix6 string) {
	l.must(inNamespace(router, func() error {
		return netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "down0"}, PeerName: "eth0", PeerNamespace: netlink.NsFd(host)})
	}))
	for i, end := range []struct {
		ns     netns.NsHandle
		device string
	}{{router, "down0"}, {host, "eth0"}} {
		l.run(end.ns, fmt.Sprintf("ip addr add %s.%d/24 dev %s", prefix4, i+1, end.device))
		l.run(end.ns, fmt.Sprintf("ip addr add %s:%d/64 dev %s nodad", prefix6, i+1, end.device))
		l.run(end.ns, "ip link set "+end.device+" up")
	}
	l.run(router, "sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
	l.run(host, "ip route add default via "+prefix4+".1")
	l.run(host, "ip route add default via "+prefix6+":1")
}

// serveInContainer makes n answer on keptPort by DNAT, without a listener of its own.
func (l *keepLab) serveInContainer(n *node) {
	container := l.newNS()
	l.serveInGo(container, n.name)
	l.linkNamespaces(n.ns, container, "172.17.0", "fd00:17:")
	l.must(n.sh(`nft 'add table inet docker; add chain inet docker ports { type nat hook prerouting priority -100; }
		add rule inet docker ports tcp dport 8080 dnat ip to 172.17.0.2
		add rule inet docker ports tcp dport 8080 dnat ip6 to fd00:17::2'`))
}
