package checker

import (
	"crypto/md5"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"

	"saru/health"
	"saru/internal/check/checkspec"
	"saru/test/lib/need"
)

const largeFile = "truncate -s 5M large; "

func serveNginx(t *testing.T) server {
	need.Packages(t, "nginx-light")
	return serve(t, newCheck("http", ":80", &health.HTTP{}), largeFile+"exec nginx -e stderr -c $PWD/nginx.conf")
}

func TestHTTPWithNginx(t *testing.T) {
	newSite(t)
	nginx := serveNginx(t)
	get := func(p health.HTTP) *health.TargetCheck { return newCheck("http", ":8080", &p) }
	for _, p := range []health.HTTP{
		{Expect: "^OK$", Reject: "error"},
		{Expect: `^(?!error)\w++$`},
		{Method: "HEAD", Path: "/slow"},
		{Path: "/a b"},
		{Path: "/echo", Host: "www.test", Expect: "host=www.test "},
		{Path: "http://www.test/echo", Expect: "host=www.test .*port=8080"},
		{Path: "/chunked", Expect: "^in chunks$"},
		{Path: "/missing", Status: "200 400-404"},
		{Path: "/large"},
		{Path: "/large", MD5: fmt.Sprintf("%X", md5.Sum(make([]byte, 5<<20)))},
		{Path: "/moved", Host: "www.test", Follow: true, Expect: "port=8080"},
		{Path: "/relative", Follow: true, Expect: "port=8080"},
		{Path: "/secure", Host: "www.test", Follow: true, Expect: "^https .*sni=www.test"},
		{Path: "/away", Follow: true, Status: "302"},
	} {
		expectPass(t, get(p))
	}
	for cause, p := range map[string]health.HTTP{
		"no match for /fine/ in: OK$": {Expect: "fine"},
		"rejected":                    {Reject: "OK"},
		"MD5 is":                      {MD5: fmt.Sprintf("%x", md5.Sum(nil))},
		"404 Not Found":               {Path: "/missing"},
		"502 Bad Gateway":             {Path: "/gateway"},
		"closed the connection":       {Path: "/closed"},
		timeoutCause:                  {Path: "/slow"},
		"302":                         {Path: "/moved"},
		"another host":                {Path: "/away", Follow: true},
		"too many redirects":          {Path: "/loop", Follow: true},
	} {
		expectFailure(t, get(p), cause)
	}
	expectPass(t, newCheck("http", "[::1]:80", &health.HTTP{Path: "/moved", Follow: true, Expect: `host=\[::1\] `}))
	expectPass(t, withChange(get(health.HTTP{Path: "/echo", Expect: "from=127.0.0.9 "}), func(c *health.Check) { c.Source = netip.MustParseAddr("127.0.0.9") }))
	nginx.testHangAndDeath()
}

// The reset must not reach nginx's log, even at the level at which it reports lost clients.
func TestHTTPCheckClosesWithResetAfterCompleteResponse(t *testing.T) {
	need.Packages(t, "nginx-light")
	newSite(t)
	serve(t, newCheck("http", ":80", &health.HTTP{}), `exec nginx -e stderr -g "error_log $PWD/errors info;" -c $PWD/nginx.conf`)
	for range 10 {
		for _, p := range []health.HTTP{{}, {Method: "HEAD"}, {Path: "/chunked"}, {Path: "/nginx.conf"}} {
			expectPass(t, newCheck("http", "127.0.0.77:8080", &p))
		}
	}
	if text, err := os.ReadFile(site + "/errors"); err != nil || strings.Contains(string(text), "client") {
		t.Errorf("nginx's log: %v\n%s", err, text)
	}
	if left, err := exec.Command("ss", "-Htn", "state", "time-wait", "src 127.0.0.77 or dst 127.0.0.77").Output(); err != nil || len(left) > 0 {
		t.Errorf("sockets in TIME_WAIT: %v\n%s", err, left)
	}
}

func TestHTTPSWithNginx(t *testing.T) {
	newSite(t)
	nginx := serveNginx(t)
	get := func(port string, tls *health.TLS) *health.TargetCheck {
		return newCheck("https", port, &health.HTTP{TLS: tls})
	}
	good := verifyingTLS("good").CA

	expectPass(t, newCheck("https", ":443", &health.HTTP{Path: "/echo", Host: "www.test:8443", Expect: "sni=www.test "}))
	expectPass(t, get(":443", &health.TLS{Name: "expired.test"}))
	expectFailure(t, get(":443", verifyingTLS("expired")), "has expired")
	expectFailure(t, get(":443", &health.TLS{Verify: new(true), CA: good, Name: "other.test"}), "not other.test")
	expectFailure(t, get(":443", &health.TLS{Verify: new(true), Name: "good.test"}), "unknown authority")
	expectFailure(t, get(":80", nil), "^TLS handshake")
	expectPass(t, get(":444", &health.TLS{Cert: good, Key: good}))
	expectFailure(t, get(":444", nil), "400")
	expectPass(t, get(":445", nil))
	expectFailure(t, get(":445", verifyingTLS("good")), "protocol version")

	const windows = site + "/windows.pem"
	text, err := os.ReadFile(good)
	must(t, err)
	must(t, os.WriteFile(windows, []byte("\ufeff"+strings.ReplaceAll(string(text), "\n", "\r\n")), 0o600))
	expectPass(t, get(":444", &health.TLS{Verify: new(true), Name: "good.test", CA: windows, Cert: windows, Key: windows}))

	expectOutcome(t, get(":443", verifyingTLS("missing")), Inconclusive, "ca_file.*no such file")
	expectOutcome(t, get(":443", &health.TLS{Verify: new(true), CA: site + "/nginx.conf"}), Inconclusive, "no certificate")
	nginx.testHangAndDeath(get(":443", verifyingTLS("good")))
}

func TestProxyWithTinyproxy(t *testing.T) {
	need.Packages(t, "tinyproxy-bin")
	newLargeSite(t)
	nginx := serveNginx(t)
	get := func(url, expect string) *health.TargetCheck {
		return newCheck("http_proxy", ":3128", &health.HTTP{Path: url, Expect: expect, Follow: true})
	}
	proxy := serve(t, get("http://127.0.0.2/echo", "host=127.0.0.2"), "exec tinyproxy -d -c tinyproxy.conf")
	expectPass(t, get("https://127.0.0.2/echo", "^https"))
	expectPass(t, get("http://127.0.0.2/secure", "^https"))
	expectFailure(t, get("http://127.0.0.2/", "fine"), "no match")
	expectFailure(t, get("http://127.0.0.2:1/", ""), "500")
	expectFailure(t, get("https://127.0.0.2:444/", ""), "^CONNECT.*403")

	login := func(url, password, expect string) *health.TargetCheck {
		return newCheck("http_proxy", ":3129", &health.HTTP{Path: url, User: "ann", Password: password, Expect: expect})
	}
	serve(t, login("http://127.0.0.2/", "sesame", ""), "(sed s/3128/3129/ tinyproxy.conf; echo BasicAuth ann sesame) >login.conf; exec tinyproxy -d -c login.conf")
	expectPass(t, login("https://127.0.0.2/request", "sesame", " login= "))
	expectPass(t, login("http://ann:"+checkspec.URLEscape(password)+"@127.0.0.2/private", "sesame", "daemon"))
	expectFailure(t, login("https://127.0.0.2/", wrongPassword, ""), "^CONNECT.*40[17]")
	proxy.testHangAndDeath()
	nginx.testHangAndDeath()
}
