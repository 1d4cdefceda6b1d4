package checker

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"go.uber.org/goleak"

	"saru/health"
	"saru/test/testnet"
)

// listen serves TCP connections, and returns its port as ":80".
func listen(t *testing.T, handle func(net.Conn)) string {
	needNamespaces(t)
	l, err := net.Listen("tcp4", ":0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				handle(conn)
			}()
		}
	}()
	return fmt.Sprint(":", l.Addr().(*net.TCPAddr).Port)
}

func ignore(conn net.Conn) { io.Copy(io.Discard, conn) }

// dialogues returns a probe of each kind that judges an answer over TCP.
func dialogues(target string) (probes []*health.TargetCheck) {
	add := func(kinds string, p health.Protocol) {
		for kind := range strings.FieldsSeq(kinds) {
			if kind != "oracle" || hasOracle {
				probes = append(probes, probe(kind, target, p))
			}
		}
	}
	add("tcp", &health.TCP{Send: "?\n", Expect: "fine"})
	add("http https", &health.HTTP{Expect: "fine", Follow: true})
	add("http_proxy", &health.HTTP{Path: "http://www.test/", Follow: true})
	add("smtp submission", &health.SMTP{})
	add("pop pops imap imaps", &health.Mailbox{User: "ann", Password: password})
	add("ftp", &health.FTP{Password: password, Path: "file"})
	add("nntp", &health.Plain{})
	add("ldap ldaps", &health.LDAP{User: "cn=ann", Password: password})
	add("tcp", &health.TCP{Steps: &[]health.Step{{Send: "AUTH " + password + "\n", Expect: "fine", Reject: "ill"}, {SendHex: "00", ExpectHex: "0x"}}})
	add("http https", &health.HTTP{HTTP2: true, User: "ann", Password: password, Body: "?"})
	add("grpc", &health.GRPC{Service: "shop"})
	add("smtp", &health.SMTP{StartTLS: true})
	add("pop imap", &health.Mailbox{StartTLS: true})
	add("ftp", &health.FTP{StartTLS: true})
	add("ldap", &health.LDAP{StartTLS: true})
	add("dns", &health.DNS{TCP: true, Expect: "fine"})
	add("sip", &health.SIP{TCP: true})
	add("agent", &health.Agent{})
	add("mysql pgsql oracle", &health.SQL{User: "ann", Password: password, Database: "shop", Query: "SELECT 1"})
	return probes
}

func datagrams(target string) []*health.TargetCheck {
	return []*health.TargetCheck{
		probe("udp", target, &health.UDP{Expect: "fine"}), probe("dns", target, &health.DNS{}), probe("sip", target, &health.SIP{}),
		probe("radius", target, &health.RADIUS{User: "ann", Password: password, Secret: wrong}),
	}
}

// everyKind returns a probe of each kind that uses the network.
func everyKind(target string) []*health.TargetCheck {
	return append(append(dialogues(target), datagrams(target)...), probe("connect", target, &health.Plain{}), probe("ping", target, &health.Ping{Tries: 2}))
}

func concurrently(probes []*health.TargetCheck, do func(*health.TargetCheck)) {
	var runs sync.WaitGroup
	for _, p := range probes {
		runs.Go(func() { do(p) })
	}
	runs.Wait()
}

func openFiles(t *testing.T) int {
	files, err := os.ReadDir("/proc/self/fd")
	must(t, err)
	return len(files)
}

func TestBrokenServersFailAndLeakNothing(t *testing.T) {
	needNamespaces(t)
	stopped, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer stopped.Close()
	flood := func(conn net.Conn) {
		for text, err := bytes.Repeat([]byte("x"), 1<<16), error(nil); err == nil; {
			_, err = conn.Write(text)
		}
	}
	for name, c := range map[string]struct {
		probes []*health.TargetCheck
		cause  string
	}{
		"no route":    {everyKind("198.51.100.1:1"), "network is unreachable$"},
		"dead host":   {everyKind("192.0.2.1:1"), silence},
		"closed port": {append(dialogues(":1"), datagrams(":1")...), "connection refused$"},
		"hangs":       {dialogues(stopped.Addr().String()), silence},
		"closes":      {dialogues(listen(t, func(net.Conn) {})), "."},
		"floods":      {dialogues(listen(t, flood)), "."},
	} {
		t.Run(name, func(t *testing.T) {
			defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
			defer debug.SetGCPercent(debug.SetGCPercent(-1)) // finalizers would close leaked sockets
			before := openFiles(t)
			concurrently(c.probes, func(p *health.TargetCheck) {
				if r := fails(t, p, c.cause); r.Duration >= patient {
					t.Errorf("%s went on for %v", p.Check.Kind, r.Duration)
				}
			})
			testnet.Await(t, "all sockets are closed", func() bool { return openFiles(t) <= before })
		})
	}
}

func TestCancelEndsARun(t *testing.T) {
	for i := range dialogues(":1") {
		ctx, cancel := context.WithCancel(t.Context())
		p := dialogues(listen(t, func(net.Conn) { cancel(); <-t.Context().Done() }))[i]
		if r := Run(ctx, p); r.Outcome != Inconclusive || r.Duration >= patient {
			t.Errorf("%s: %+v", p.Check.Kind, r)
		}
	}
}

func TestFaultsOfThisMachineAreInconclusive(t *testing.T) {
	needNamespaces(t)
	for _, p := range everyKind(":1") {
		ends(t, changed(p, func(c *health.Check) { c.Interface = "gone" }), Inconclusive, "interface gone: no such device")
		ends(t, changed(p, func(c *health.Check) { c.Source = netip.MustParseAddr("192.0.2.9") }), Inconclusive, "source 192.0.2.9: cannot assign")
	}
	var limit syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}))
	defer syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)
	for _, p := range append(everyKind(":1"), probe("program", ":1", &health.Program{Run: "true"})) {
		ends(t, p, Inconclusive, "too many open files")
	}
}

func TestMarkAndInterfaceChooseTheRoute(t *testing.T) {
	needNamespaces(t)
	must(t, ip("rule add fwmark 7 prohibit"))
	defer ip("rule del fwmark 7")
	concurrently(everyKind("192.0.2.1:1"), func(p *health.TargetCheck) {
		fails(t, changed(p, func(c *health.Check) { c.Mark = 7 }), "permission denied")
	})
	concurrently(everyKind("198.51.100.1:1"), func(p *health.TargetCheck) {
		fails(t, changed(p, func(c *health.Check) { c.Interface = "void" }), silence)
	})
}

func TestEchoedPasswordsAreHidden(t *testing.T) {
	for kind, opening := range map[string]string{"pop": "+OK\n+OK\n", "imap": "* OK\n", "ftp": "220\n331\n"} {
		server := listen(t, func(conn net.Conn) {
			io.WriteString(conn, opening)
			for lines := bufio.NewScanner(conn); lines.Scan(); {
				if !strings.HasPrefix(lines.Text(), "USER") {
					fmt.Fprintf(conn, "unknown command \x1b%s\n", lines.Text())
				}
			}
		})
		probes := dialogues(server)
		first := slices.IndexFunc(probes, func(p *health.TargetCheck) bool { return p.Check.Kind == kind })
		fails(t, probes[first], `unknown command  .*\*\*\*`)
	}
}

// Over loopback a handshake is over before connect returns. Here the first SYN is lost.
func TestLateHandshake(t *testing.T) {
	port := listen(t, func(conn net.Conn) { io.WriteString(conn, "200\n") })
	var runs sync.WaitGroup
	for _, kind := range []string{"connect", "nntp"} {
		runs.Go(func() { passes(t, probe(kind, "192.0.2.200"+port, &health.Plain{})) })
		runs.Go(func() { fails(t, probe(kind, "192.0.2.200:1", &health.Plain{}), "^connect: connection refused$") })
	}
	testnet.Await(t, "all have sent a SYN", func() bool {
		sockets, _ := exec.Command("ss", "-Htn", "state", "syn-sent").Output()
		return bytes.Count(sockets, []byte("192.0.2.200")) == 4
	})
	must(t, ip("address add 192.0.2.200 dev lo"))
	defer ip("address del 192.0.2.200/32 dev lo")
	runs.Wait()
}

func TestConnectsBetweenFullChecks(t *testing.T) {
	var greeting atomic.Value
	p := probe("nntp", listen(t, func(conn net.Conn) { io.WriteString(conn, greeting.Load().(string)) }), &health.Plain{})
	p.Check.Connects = 2
	pl, h := newPlan(p.Check), new(runHistory)
	for i, want := range []Outcome{Passed, Passed, Passed, Failed, Failed} {
		greeting.Store(map[bool]string{true: "200\n", false: "400\n"}[i == 0])
		if got := pl.run(t.Context(), p, h).Outcome; got != want {
			t.Errorf("run %d %v, want %v", i, got, want)
		}
	}
}

func TestPingByBothKindsOfSocket(t *testing.T) {
	needNamespaces(t)
	for _, groups := range []string{"0 0", "1 0"} {
		must(t, os.WriteFile("/proc/sys/net/ipv4/ping_group_range", []byte(groups), 0))
		passes(t, probe("ping", ":0", &health.Ping{}))
		passes(t, probe("ping", "[::1]:0", &health.Ping{Tries: 3}))

		const deaf = "/proc/sys/net/ipv4/icmp_echo_ignore_all" // a raw socket still sees its own request
		must(t, os.WriteFile(deaf, []byte("1"), 0))
		fails(t, probe("ping", ":0", &health.Ping{Tries: 3}), silence)
		must(t, os.WriteFile(deaf, []byte("0"), 0))
	}
}

func TestUDPPassesWithoutAnICMPError(t *testing.T) {
	needNamespaces(t)
	passes(t, inHaste(probe("udp", "192.0.2.1:1", &health.UDP{})))
	fails(t, probe("udp", "192.0.2.1:1", &health.UDP{Reply: true}), silence)
	fails(t, probe("udp", "[::1]:1", &health.UDP{}), "refused")

	must(t, ip("address replace 203.0.113.254/24 dev void1\nntable change name arp_cache dev void1 retrans 10"))
	fails(t, probe("udp", "203.0.113.1:1", &health.UDP{}), "no route to host")
}

func TestAnEchoIsNoAnswer(t *testing.T) {
	needNamespaces(t)
	echo, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	defer echo.Close()
	go func() {
		b := make([]byte, maxDatagram)
		for n, from, err := echo.ReadFrom(b); err == nil; n, from, err = echo.ReadFrom(b) {
			echo.WriteTo(b[:n], from)
		}
	}()
	for i, p := range datagrams(echo.LocalAddr().String()) {
		fails(t, p, []string{"no match", "does not belong", `answered "OPTIONS`, "another secret"}[i])
	}
}

func TestAgentLine(t *testing.T) {
	for _, end := range []string{"\n", "\r", "\r\nmore", ""} {
		agent := listen(t, func(conn net.Conn) {
			question, _ := bufio.NewReader(conn).ReadString('?')
			if io.WriteString(conn, "up 75% #"+question+end); end != "" {
				ignore(conn)
			}
		})
		if r := passes(t, probe("agent", agent, &health.Agent{Send: "web?"})); r.Output != "up 75% #web?" {
			t.Errorf("with the end %q the line is %q", end, r.Output)
		}
	}
}

// A director without peers fails servers only while something shows that its network works.
func TestOnlyTheServerCanAnswer(t *testing.T) {
	closes := listen(t, func(net.Conn) {})
	var all sync.WaitGroup
	defer all.Wait()
	for target, want := range map[string]bool{closes: true, ":9": true, "192.0.2.1:9": false, "198.51.100.1:9": false} {
		for _, p := range append(dialogues(target), probe("connect", target, &health.Plain{}), probe("udp", target, &health.UDP{})) {
			if !want {
				p = inHaste(p)
			}
			all.Go(func() {
				if r := Run(t.Context(), p); r.Answered != want {
					t.Errorf("%s at %s: %+v", p.Check.Kind, target, r)
				}
			})
		}
	}
}
