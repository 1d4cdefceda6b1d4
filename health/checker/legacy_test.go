package checker

import (
	"io"
	"net"
	"testing"

	"saru/health"
)

// Without verify, the certificate of an old appliance must not take it out.
func TestOldCertificatesPass(t *testing.T) {
	newOpenSSLSite(t)
	serve(t, newCheck("connect", ":443", &health.Plain{}), `
		openssl req -x509 -nodes -subj /CN=old -keyout key -out cert -newkey rsa:1024 -sha1 -set_serial -5
		exec openssl s_server -www -tls1_2 -cipher DEFAULT@SECLEVEL=0 -key key -cert cert -accept 127.0.0.1:443`)
	expectPass(t, newCheck("https", ":443", &health.HTTP{}))
}

// A script under inetd may miscount its text. If it does not read the request, a reset
// follows its answer. LWP 6.68, which ldirectord uses, accepts both.
func TestShortBodyThatEndsAbruptlyPasses(t *testing.T) {
	const cut = "closed the connection|reset"
	for rest, cause := range map[string]string{
		"\r\nfine\n":                                      "",
		"Content-Length: 40\r\n\r\nfine\n":                "",
		"Content-Length: 40\r\n\r\nill\n":                 "no match",
		"Content-Length: 40\r\n\r\n":                      cut,
		"Content-Length: 40000\r\n\r\nfine\n":             cut,
		"Transfer-Encoding: chunked\r\n\r\n4\r\nfine\r\n": cut,
	} {
		for _, reads := range []int{1, maxDatagramBytes} {
			p := newCheck("http", listen(t, func(conn net.Conn) {
				conn.Read(make([]byte, reads))
				io.WriteString(conn, "HTTP/1.1 200 OK\r\n"+rest)
			}), &health.HTTP{Expect: "fine"})
			if cause == "" {
				expectPass(t, p)
			} else {
				expectFailure(t, p, cause)
			}
		}
	}
}
