package sarulab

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

	"github.com/vishvananda/netns"
	"golang.org/x/sync/errgroup"

	"saru/internal/saru/settings"
	"saru/membership"
	"saru/test/lib/testnet"
)

// KeptPort is the port of the servers whose connections stay open.
const KeptPort = "8080"

// PastLingering is longer than a bucket without connections lingers, and resets are suppressed in it.
const PastLingering = membership.DefaultLinger + settings.LocalResetDelay + time.Second

// KeptConnections has directors in an active mode, and a client that holds connections to them. Its
// lease outlasts the stalls of a busy machine, since a failover would end connections.
type KeptConnections struct {
	*ClientLAN
	// Client is the namespace from which connections are opened.
	Client netns.NsHandle
	Held   []*HeldConn
}

func NewKeptConnections(t *testing.T, directors int, mode, keys string) *KeptConnections {
	l := &KeptConnections{ClientLAN: NewClientLAN(t, directors, fmt.Sprintf("mode = '%s'\n%s", mode, keys))}
	l.EditConfig(Pace.Lease.String(), (4 * Pace.Lease).String())
	if mode != "forward" {
		l.SetFlooding("on", l.Nodes...)
	}
	l.Client = l.Host
	return l
}

// ServeInGo starts a server in ns that answers each request with name, and keeps the connection.
// The answer for /large is longer than a packet.
func (l *KeptConnections) ServeInGo(ns netns.NsHandle, name string) {
	for network, addr := range map[string]string{"tcp4": "0.0.0.0:", "tcp6": "[::]:"} {
		var ln net.Listener
		l.Must(InNamespace(ns, func() (err error) {
			ln, err = (&net.ListenConfig{KeepAlive: -1}).Listen(l.Context(), network, addr+KeptPort)
			return err
		}))
		srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/large" {
				fmt.Fprint(w, strings.Repeat(" ", 20_000))
			}
			fmt.Fprint(w, name)
		})}
		l.GoUntilCleanup(func() { srv.Close() }, func() { srv.Serve(ln) })
	}
}

func (l *KeptConnections) ServeOnAllInGo() {
	for _, n := range l.Nodes {
		l.ServeInGo(n.NS, n.Name)
	}
}

// StartNginx starts an nginx that answers with the director's name, on one socket for both
// address families.
func (n *Node) StartNginx() {
	conf := filepath.Join(n.Dir, n.Name+".nginx")
	n.Must(os.WriteFile(conf, fmt.Appendf(nil, `daemon off; master_process off; pid %s.pid;
events { worker_connections 2000; }
http {
	access_log off; keepalive_timeout 1h; keepalive_requests 1000000;
	server { listen [::]:%s ipv6only=off; return 200 %s; }
}`, conf, KeptPort, n.Name), 0o600))
	testnet.Start(n.T, n.NS, n.Name+"'s nginx", exec.Command("nginx", "-e", "stderr", "-c", conf))
	n.Eventually("nginx listens", func() string {
		if !strings.Contains(n.RunIn(n.NS, "ss -Hltn"), ":"+KeptPort) {
			return "no socket"
		}
		return ""
	})
}

// A HeldConn is a client's connection, with the name of the director that first answered on it.
type HeldConn struct {
	net.Conn
	Director string
}

func (c *HeldConn) ask(path string) (director string, _ error) {
	c.SetDeadline(time.Now().Add(3 * AnswerTimeout))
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

// Check returns an error unless the connection's own director answers.
func (c *HeldConn) Check(path string) error {
	if by, err := c.ask(path); err != nil || by != c.Director {
		return fmt.Errorf("the connection from %v to %s is answered by %q: %w", c.LocalAddr(), c.Director, by, err)
	}
	return nil
}

// OpenHeldConn connects from the calling thread's namespace, and makes one request.
func OpenHeldConn(vip string) (*HeldConn, error) {
	dialer := net.Dialer{Timeout: 3 * AnswerTimeout, KeepAlive: -1}
	conn, err := dialer.Dial("tcp", net.JoinHostPort(vip, KeptPort))
	if err != nil {
		return nil, err
	}
	c := &HeldConn{Conn: conn}
	if c.Director, err = c.ask("/"); err != nil {
		conn.Close()
		return nil, err
	}
	return c, nil
}

// Open opens count connections, half in each address family.
func (l *KeptConnections) Open(count int) (conns []*HeldConn) {
	l.Helper()
	l.Must(InNamespace(l.Client, func() error {
		for i := range count {
			c, err := OpenHeldConn([]string{VIP4, VIP6}[i%2])
			if err != nil {
				return err
			}
			l.Cleanup(func() { c.Close() })
			conns = append(conns, c)
		}
		return nil
	}))
	return conns
}

// Hold opens connections that stay idle until CheckHeld, and checks that they go to just the
// given directors.
func (l *KeptConnections) Hold(to ...*Node) {
	l.Helper()
	conns, by := l.Open(60), map[string]int{}
	for _, c := range conns {
		by[c.Director]++
	}
	for _, n := range to {
		if by[n.Name] == 0 || len(by) != len(to) {
			l.Fatalf("new connections went to %v, want %d directors with %s", by, len(to), n.Name)
		}
	}
	l.Held = append(l.Held, conns...)
}

// CheckHeld checks that each held connection is answered by its own director.
func (l *KeptConnections) CheckHeld(path string) {
	l.Helper()
	for _, c := range l.Held {
		l.Must(c.Check(path))
	}
}

// CheckHeldAtOnce is CheckHeld with all requests at the same moment.
func (l *KeptConnections) CheckHeldAtOnce() {
	l.Helper()
	var requests errgroup.Group
	for _, c := range l.Held {
		requests.Go(func() error { return c.Check("/") })
	}
	l.Must(requests.Wait())
}

// Talk opens connections on which requests go on until the test ends, and fails it if one is lost.
func (l *KeptConnections) Talk() {
	conns, stop := l.Open(10), make(chan struct{})
	l.GoUntilCleanup(func() { close(stop) }, func() {
		for {
			for _, c := range conns {
				if err := c.Check("/"); err != nil {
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

// StartAndHold starts d1 alone and holds connections to it. Then it starts d2.
func (l *KeptConnections) StartAndHold() (d1, d2 *Node) {
	l.Helper()
	d1, d2 = l.Nodes[0], l.Nodes[1]
	d1.Start()
	l.AwaitBuckets("d1 serves", l.SharedBy(1))
	l.Hold(d1)
	d2.Start()
	l.AwaitBuckets("both serve", l.IsEvenlyShared)
	return d1, d2
}

// LinkNamespaces makes router the gateway of host, over a link from down0 to eth0. Their addresses
// end in 1 and 2.
func (l *KeptConnections) LinkNamespaces(router, host netns.NsHandle, prefix4, prefix6 string) {
	testnet.AddVeth(l.T, testnet.Handle(l.T, router), "down0", host, "eth0")
	for i, end := range []struct {
		ns     netns.NsHandle
		device string
	}{{router, "down0"}, {host, "eth0"}} {
		l.RunIn(end.ns, fmt.Sprintf("ip addr add %s.%d/24 dev %s", prefix4, i+1, end.device))
		l.RunIn(end.ns, fmt.Sprintf("ip addr add %s:%d/64 dev %s nodad", prefix6, i+1, end.device))
		l.RunIn(end.ns, "ip link set "+end.device+" up")
	}
	l.RunIn(router, "sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
	l.RunIn(host, "ip route add default via "+prefix4+".1")
	l.RunIn(host, "ip route add default via "+prefix6+":1")
}

// ServeInContainer makes n answer on KeptPort by DNAT, without a listener of its own.
func (l *KeptConnections) ServeInContainer(n *Node) {
	container := l.NewNS()
	l.ServeInGo(container, n.Name)
	l.LinkNamespaces(n.NS, container, "172.17.0", "fd00:17:")
	l.Must(n.Sh(`nft 'add table inet docker; add chain inet docker ports { type nat hook prerouting priority -100; }
		add rule inet docker ports tcp dport 8080 dnat ip to 172.17.0.2
		add rule inet docker ports tcp dport 8080 dnat ip6 to fd00:17::2'`))
}
