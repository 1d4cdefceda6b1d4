package checker

import (
	"bufio"
	"bytes"
	"crypto/md5"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"saru/health"
	"saru/internal/check/checkspec"
	"saru/test/lib/need"
)

func withProxy(version string, p *health.TargetCheck) *health.TargetCheck {
	return withChange(p, func(c *health.Check) { c.ProxyProtocol = version })
}

func TestCustomHTTPRequestsWithNginx(t *testing.T) {
	newSite(t)
	serveNginx(t)
	for _, way := range []struct {
		kind, port, version string
	}{{"http", ":8080", "1.1"}, {"https", ":8443", "1.1"}, {"http", ":8081", "2.0"}, {"https", ":8443", "2.0"}} {
		request := func(p health.HTTP) *health.TargetCheck {
			p.HTTP2 = way.version == "2.0"
			p.TLS = anyCertificate()
			return newCheck(way.kind, way.port, &p)
		}
		for _, p := range []health.HTTP{
			{Path: "/request?a=%2f b", Expect: `^GET /request\?a=%2f%20b HTTP/` + way.version + " agent=checkd x= login= length=$"},
			{Path: "//request?a", Expect: `^GET //request\?a `},
			{Path: "/echo", Expect: "^" + way.kind + " host=127.0.0.1" + way.port + " "},
			{Path: "/request", Headers: &[]string{"x-test:a: b ", "User-Agent: other"}, Expect: "agent=other x=a: b login"},
			{Path: "/request", Method: "PURGE", Expect: "^PURGE "},
			{Path: "/request", Method: "PUT", Expect: "^PUT .*length=0$"},
			{Path: "/body", Body: `{"deep": true}`, Expect: `^POST .*x={"deep": true} login= length=14$`},
			{Path: "/see", Body: "a", Follow: true, Expect: "^GET .*length=$"},
			{Path: "/repeat", Body: "a", User: "a", Follow: true, Expect: "^POST .*login=Basic YTo= length=1$"},
			{Path: "/private", User: "ann", Password: password},
			{Path: "/private", User: "ann", PasswordFile: secretFile(t, password)},
			{Path: "http://ann:" + checkspec.URLEscape(password) + "@www.test/private"},
			{Path: "/slow", Method: "HEAD"},
			{Path: "/large", MD5: fmt.Sprintf("%x", md5.Sum(make([]byte, 5<<20)))},
		} {
			expectPass(t, request(p))
		}
		expectFailure(t, request(health.HTTP{Path: "/private", User: "ann", Password: wrongPassword}), "401")
		expectFailure(t, request(health.HTTP{Path: "/slow"}), timeoutCause)
		expectFailure(t, request(health.HTTP{Path: "/request", User: "ann", Password: password, Expect: "fine"}), `login=Basic \*\*\* `)
		expectFailure(t, request(health.HTTP{Path: "/request", Headers: &[]string{"Authorization: Bearer sesame"}, Expect: "fine"}), `login=\S+ \*\*\* `)
	}
	expectPass(t, newCheck("http", ":80", &health.HTTP{Path: "/echo", Expect: "host=127.0.0.1 "}))
	expectPass(t, newCheck("https", ":443", &health.HTTP{Path: "/echo", Expect: "host=127.0.0.1 "}))
	expectPass(t, newCheck("https", ":443", &health.HTTP{
		Path: "/insecure", Follow: true, TLS: anyCertificate(), User: "ann", Headers: &[]string{"X-Test: a"}, Body: "a", Expect: " x= login= length=0$",
	}))
	expectFailure(t, newCheck("https", ":443", &health.HTTP{HTTP2: true}), "^TLS handshake.*(no application protocol|does not offer HTTP/2)")
	expectFailure(t, newCheck("http", ":80", &health.HTTP{HTTP2: true}), "does not speak HTTP/2|reset|broken pipe")
	expectFailure(t, newCheck("grpc", ":8081", &health.GRPC{}), "^gRPC.*40[45]")
}

// Version 0.2.0 sent the default Host header without the port.
func TestServersThatWantNoPortInTheHostHeaderPass(t *testing.T) {
	newSite(t)
	serveNginx(t)
	expectPass(t, newCheck("http", ":8080", &health.HTTP{Path: "/portless"}))
	expectPass(t, newCheck("http", ":8080", &health.HTTP{Path: "/upgrade", Follow: true, Expect: "^https .*port=443$"}))
	expectPass(t, newCheck("https", ":8443", &health.HTTP{Path: "/echo", Expect: "host=127.0.0.1 "}))
	expectFailure(t, newCheck("http", ":8080", &health.HTTP{Path: "/echo", Expect: "fine"}), "^body.*host=127.0.0.1:8080 ")
	expectFailure(t, newCheck("http", ":8080", &health.HTTP{Path: "/portless", Host: "127.0.0.1:8080"}), "404")
}

func TestHostHeaderWithoutPortIsTriedOnlyBeforeTheFirstPass(t *testing.T) {
	for _, c := range []struct {
		method string
		// statuses has the server's answer to each request, and ports marks the requests that
		// had the port in Host.
		statuses []int
		ports    string
		outcomes []Outcome
	}{
		{"GET", []int{200, 503, 200}, "yyy", []Outcome{Passed, Failed, Passed}},
		{"GET", []int{503, 503, 404, 200, 503, 200}, "ynynnn", []Outcome{Failed, Passed, Failed, Passed}},
		{"POST", []int{404, 200}, "yy", []Outcome{Failed, Passed}},
	} {
		var requests atomic.Int32
		p := newCheck("http", listen(t, func(conn net.Conn) {
			i := min(int(requests.Add(1)), len(c.statuses)) - 1
			r, err := http.ReadRequest(bufio.NewReader(conn))
			if err != nil || strings.Contains(r.Host, ":") != (c.ports[i] == 'y') {
				t.Errorf("%+v: request %d is %v, %v", c, i, r, err)
			}
			fmt.Fprintf(conn, "HTTP/1.0 %d Text\r\n\r\n", c.statuses[i])
		}), &health.HTTP{Method: c.method})
		cc, h := compileCheck(p.Check), new(runHistory)
		for i, want := range c.outcomes {
			if r := cc.run(t.Context(), p, h); r.Outcome != want {
				t.Errorf("%+v: run %d: %v %s", c, i, r.Outcome, r.Cause)
			}
		}
	}
}

func TestProxyProtocolWithNginx(t *testing.T) {
	need.Packages(t, "nginx-light")
	newSite(t)
	serve(t, newCheck("http", ":80", &health.HTTP{}), `exec nginx -e stderr -g "error_log $PWD/errors;" -c $PWD/nginx.conf`)
	for _, version := range []string{"v1", "v2"} {
		fromOther := withChange(newCheck("http", ":8082", &health.HTTP{Path: "/client", Expect: "^127.0.0.9 to 127.0.0.1:8082$"}),
			func(c *health.Check) { c.Source = netip.MustParseAddr("127.0.0.9") })
		for _, p := range []*health.TargetCheck{
			newCheck("connect", ":8082", &health.Plain{}),
			fromOther,
			newCheck("http", "[::1]:8082", &health.HTTP{Path: "/client", Expect: "^::1 to ::1:8082$"}),
			newCheck("https", ":8444", &health.HTTP{HTTP2: true, Path: "/client", Expect: ":8444$"}),
			stepsCheckOf(":8082", nil, health.Step{Send: "GET /backend HTTP/1.0\r\n\r\n", Expect: " 200 "}),
		} {
			expectPass(t, withProxy(version, p))
		}
	}
	if text, err := os.ReadFile(site + "/errors"); err != nil || len(text) > 0 {
		t.Errorf("nginx's log: %v\n%s", err, text)
	}
	expectFailure(t, newCheck("http", ":8082", &health.HTTP{}), ".")
	expectFailure(t, withProxy("v1", newCheck("http", ":80", &health.HTTP{})), "400")
}

// Drivers and plain connects make their connections in ways of their own.
func TestEveryCheckKindSendsProxyProtocolHeader(t *testing.T) {
	lines := make(chan []byte, 100)
	port := listen(t, func(conn net.Conn) {
		line := make([]byte, len("PROXY TCP4 "))
		io.ReadFull(conn, line)
		lines <- line
	})
	for _, p := range append(tcpDialogueChecks(port), newCheck("connect", port, &health.Plain{})) {
		Run(t.Context(), withProxy("v1", p))
		for more := true; more; more = len(lines) > 0 {
			if line := <-lines; string(line) != "PROXY TCP4 " {
				t.Errorf("%s began with %q", p.Check.Kind, line)
			}
		}
	}
}

func TestUnknownHTTP2FramesAreNotLogged(t *testing.T) {
	const (
		settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
		origin   = "\x00\x00\x02\x0c\x00\x00\x00\x00\x00\x00\x00" // RFC 8336
		status   = "\x00\x00\x01\x01\x05\x00\x00\x00\x01\x88"     // 200, and the end of the stream
	)
	port := listen(t, func(conn net.Conn) {
		io.WriteString(conn, settings+origin+origin)
		io.CopyN(io.Discard, conn, int64(len("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")))
		// The server reads up to the request's HEADERS frame.
		for header := make([]byte, http2FrameHeaderSize); header[3] != status[3]; {
			if _, err := io.ReadFull(conn, header); err != nil {
				return
			}
			io.CopyN(io.Discard, conn, int64(header[2]))
		}
		io.WriteString(conn, status)
		discardInput(conn)
	})
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	if expectPass(t, newCheck("http", port, &health.HTTP{HTTP2: true})); logged.Len() > 0 {
		t.Error(logged.String())
	}
}
