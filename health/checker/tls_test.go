package checker

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"saru/health"
	"saru/test/lib/need"
)

func newOpenSSLSite(t *testing.T) {
	t.Helper()
	need.Packages(t, "openssl")
	newSite(t)
}

func TestServerThatRenegotiatesTLSPasses(t *testing.T) {
	newOpenSSLSite(t)
	serve(t, newCheck("https", ":443", &health.HTTP{}), "exec openssl s_server -www -tls1_2 -cert good.pem -accept 127.0.0.1:443")
	// The answer comes during the renegotiation.
	expectPass(t, newCheck("https", ":443", &health.HTTP{Path: "/reneg"}))

	// Without headers behind the first line, the server answers only after the renegotiation.
	expectPass(t, stepsCheckOf(":443", &health.TLS{}, health.Step{Send: "GET /reneg HTTP/1.0\r\n", Expect: " 200 "}))
}

// The server names only the root, and knows the intermediate authority.
func TestClientCertificateIsAlwaysSent(t *testing.T) {
	newOpenSSLSite(t)
	serve(t, newCheck("connect", ":443", &health.Plain{}), `
		issue() { name=$1; shift; openssl req -x509 -newkey ed25519 -nodes -subj /CN=$name -keyout $name.key -out $name.pem "$@"; }
		issue root; issue branch -CA root.pem -CAkey root.key; issue client -CA branch.pem -CAkey branch.key
		mkdir known; cp branch.pem known; openssl rehash known
		exec openssl s_server -www -cert good.pem -Verify 3 -verify_return_error -CAfile root.pem -CApath known -accept 127.0.0.1:443`)
	expectPass(t, newCheck("https", ":443", &health.HTTP{TLS: &health.TLS{Cert: site + "/client.pem", Key: site + "/client.key"}}))
}

func TestALPNIsOffered(t *testing.T) {
	newSite(t)
	serveNginx(t)
	expectPass(t, newCheck("tcp", ":443", &health.TCP{TLS: &health.TLS{ALPN: "http/1.1"}}))
	expectFailure(t, newCheck("tcp", ":443", &health.TCP{TLS: &health.TLS{ALPN: "mqtt"}}), "no application protocol")
}

// Package tls has no way to use these keys, so the cause must name them.
func TestFailureMessageNamesUnsupportedTLSKeyTypes(t *testing.T) {
	newOpenSSLSite(t)
	for port, key := range map[string]string{":443": "rsa-pss -pkeyopt rsa_keygen_bits:2048", ":444": "ec -pkeyopt ec_paramgen_curve:brainpoolP256r1"} {
		serve(t, newCheck("connect", port, &health.Plain{}), "openssl req -x509 -nodes -subj /CN=x -keyout key -out cert -newkey "+key+`
			exec openssl s_server -www -key key -cert cert -accept 127.0.0.1`+port)
		expectFailure(t, newCheck("https", port, &health.HTTP{}), "RSA-PSS or brainpool key, which checkd cannot use$")
	}
}

func TestSystemCAsAreReloaded(t *testing.T) {
	newSite(t)
	serveNginx(t)
	const store = site + "/store.pem"
	t.Setenv("SSL_CERT_FILE", store)
	t.Setenv("SSL_CERT_DIR", t.TempDir())
	aMinutePasses := func() { systemCACache.loadedAt = systemCACache.loadedAt.Add(-time.Minute) }
	defer aMinutePasses()
	verify := newCheck("https", ":443", &health.HTTP{TLS: &health.TLS{Verify: new(true), Name: "good.test"}})

	aMinutePasses()
	expectOutcome(t, verify, Inconclusive, "no certificate authorities")
	must(t, os.Link(site+"/expired.pem", store))
	expectFailure(t, verify, "unknown authority")
	must(t, os.Rename(site+"/good.pem", store))
	aMinutePasses()
	expectPass(t, verify)
}

// Behind its agreement the server sends, in clear text, all the answers that the check
// needs. After the handshake it answers nothing.
func TestPlaintextAfterSTARTTLSIsRejected(t *testing.T) {
	newSite(t)
	pair, err := tls.LoadX509KeyPair(site+"/good.pem", site+"/good.pem")
	must(t, err)
	result := func(id, operation string) string {
		return "0\x0c\x02\x01" + id + operation + "\x07\x0a\x01\x00\x04\x00\x04\x00"
	}
	const refused = "data before the TLS handshake"
	login := &health.Mailbox{StartTLS: true, User: "ann"}
	for _, c := range []struct {
		kind     string
		protocol health.Protocol
		// answers has the greeting, and then one answer for each request.
		answers []string
		cause   string
	}{
		{"smtp", &health.SMTP{StartTLS: true}, []string{"220\n", "250\n", "220\n250\n221\n"}, refused},
		{"pop", login, []string{"+OK\n", "+OK\n+OK\n+OK\n+OK\n+OK\n"}, refused},
		{"imap", login, []string{"* OK\n", "S OK\nA OK\nB OK\nC OK\n"}, refused},
		{"imap", login, []string{"* PREAUTH\n"}, "^greeting.*PREAUTH"},
		{"ftp", &health.FTP{StartTLS: true}, []string{"220\n", "234\n230\n221\n"}, refused},
		{"ldap", &health.LDAP{StartTLS: true}, []string{"", result("\x01", "x") + result("\x01", "a")}, "^TLS handshake"},
	} {
		expectFailure(t, newCheck(c.kind, listen(t, func(conn net.Conn) {
			for i, answer := range c.answers {
				if i > 0 {
					bufio.NewReader(conn).ReadByte()
				}
				io.WriteString(conn, answer)
			}
			tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}}).Read(make([]byte, 1))
		}), c.protocol), c.cause)
	}
}

// A server that shuts down sends this notice in place of the response (RFC 4511, section 4.4.1).
func TestLDAPDisconnectNoticeFailsStartTLS(t *testing.T) {
	port := listen(t, func(conn net.Conn) {
		conn.Read(make([]byte, 100))
		io.WriteString(conn, "0\x0c\x02\x01\x00x\x07\x0a\x01\x34\x04\x00\x04\x00")
		discardInput(conn)
	})
	expectFailure(t, newCheck("ldap", port, &health.LDAP{StartTLS: true}), "^StartTLS.*Unavailable")
}
