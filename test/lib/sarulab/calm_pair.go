package sarulab

import (
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/lib/need"
)

const (
	SingleOwnerKeys = "mode = 'single'\nprefer = ['d1']\n"
	NamedPortKey    = "probe_ports = [7]\n"
	// EchoPort is that of the directors' server.
	EchoPort = 7
	// ProbeVerdictTime is longer than failed probes need to move a share.
	ProbeVerdictTime = 12 * time.Second
)

// A CalmPair is a pair with an echo server. Its router, which passes probes on, also has the clients.
type CalmPair struct {
	*BadLinkPair
	// bucketsByDirector has the open buckets before the event.
	bucketsByDirector map[string]int
	brokenConns       atomic.Int64
}

// NewCalmPair starts the pair. Its lease outlasts the stalls of a busy machine.
func NewCalmPair(t *testing.T, keys string) *CalmPair {
	need.Native(t)
	t.Parallel()
	s := &CalmPair{BadLinkPair: NewBadLinkPair(t, "forward", "10.9.0.254"), bucketsByDirector: map[string]int{}}
	s.EditConfig(`mode = "forward"`, keys)
	s.EditConfig(Pace.Lease.String(), (3 * Pace.Lease).String())
	s.RunIn(s.Neighbour, "sysctl -qw net.ipv4.ip_forward=1")
	for _, n := range s.Nodes {
		s.ServeEchoes(n, EchoPort)
		n.Start()
		n.Await(HasState("ready"))
	}
	s.Nodes[1].AwaitLogText("the router passes probes on")
	s.AwaitSettled()
	for _, n := range s.Nodes {
		n.AwaitLevel(verdict.Healthy)
		st, err := n.Status()
		s.Must(err)
		s.bucketsByDirector[n.Name] = st.Share.OpenBuckets
	}
	return s
}

func (s *CalmPair) ServeEchoes(n *Node, port int) {
	ln := s.Listen(n.NS, "tcp4", fmt.Sprint(":", port))
	s.GoUntilCleanup(func() { ln.Close() }, func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_, _ = io.Copy(c, c) // The client sees any error.
			}()
		}
	})
}

func (s *CalmPair) Connect() (c net.Conn) {
	s.Must(InNamespace(s.Neighbour, func() (err error) {
		c, err = net.DialTimeout("tcp", net.JoinHostPort(VIP4, fmt.Sprint(EchoPort)), Pace.Timeout)
		return err
	}))
	return c
}

// KeepPool opens 20 connections, and uses each twice a second until the test ends.
func (s *CalmPair) KeepPool() {
	for range 20 {
		c := s.Connect()
		s.GoUntilCleanup(func() { c.Close() }, func() {
			defer s.brokenConns.Add(1)
			b := []byte{1}
			for range time.Tick(500 * time.Millisecond) {
				if _, err := c.Write(b); err != nil {
					return
				}
				if _, err := c.Read(b); err != nil {
					return
				}
			}
		})
	}
}

// Watch checks for some time that no client moves or loses its connection, and that no verdict is
// worse than a level.
func (s *CalmPair) Watch(d time.Duration, worst verdict.Level, nodes ...*Node) {
	s.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		for _, n := range nodes {
			st, err := n.Status()
			s.Must(err)
			v := st.ClusterVerdict()
			if want := s.bucketsByDirector[n.Name]; st.Share.OpenBuckets != want || v.Level > worst {
				s.Fatalf("%s has %d of its %d buckets, and says %v: %s", n.Name, st.Share.OpenBuckets, want, v.Level, v.Reason())
			}
		}
	}
	if n := s.brokenConns.Load(); n > 0 {
		s.Fatalf("%d connections have ended", n)
	}
}

func (s *CalmPair) AddRuleToAll(rule string) {
	for _, n := range s.Nodes {
		s.Must(n.Sh(AddRule("input", rule)))
	}
}
