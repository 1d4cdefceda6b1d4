package checker

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"saru/health"
)

// A secretCheck is a check with a secret, and the server's part of the dialogue before the handshake.
type secretCheck struct {
	kind     string
	protocol health.Protocol
	// answers has the greeting, and then one answer for each request.
	answers []string
}

func listSecretChecks(settings *health.TLS) []secretCheck {
	headers := &[]string{"X-Api-Key: " + password}
	return []secretCheck{
		{"https", &health.HTTP{User: "ann", Password: password, TLS: settings}, nil},
		{"https", &health.HTTP{Path: "/?token=abc", TLS: settings}, nil},
		{"https", &health.HTTP{Headers: headers, HTTP2: true, TLS: settings}, nil},
		{"http_proxy", &health.HTTP{Path: "https://ann:hunter2@good.test/", TLS: settings}, []string{"", "HTTP/1.1 200 OK\r\n\r\n"}},
		{"grpc", &health.GRPC{Headers: headers, TLS: settings}, nil},
		{"tcp", &health.TCP{Send: "AUTH hunter2\r\n", TLS: settings}, nil},
		{"tcp", &health.TCP{Steps: &[]health.Step{{SendHex: "415554482078", Expect: "OK"}}, TLS: settings}, nil},
		{"pops", &health.Mailbox{User: "ann", Password: password, TLS: settings}, nil},
		{"imaps", &health.Mailbox{User: "ann", Password: password, TLS: settings}, nil},
		{"pop", &health.Mailbox{User: "ann", Password: password, StartTLS: true, TLS: settings}, []string{"+OK\n", "+OK\n"}},
		{"imap", &health.Mailbox{User: "ann", Password: password, StartTLS: true, TLS: settings}, []string{"* OK\n", "S OK\n"}},
		{"ftp", &health.FTP{User: "ann", Password: password, StartTLS: true, TLS: settings}, []string{"220\n", "234\n"}},
		{"ldaps", &health.LDAP{User: "cn=ann", Password: password, TLS: settings}, nil},
		{"ldap", &health.LDAP{User: "cn=ann", Password: password, StartTLS: true, TLS: settings}, []string{"", "0\x0c\x02\x01\x01x\x07\x0a\x01\x00\x04\x00\x04\x00"}},
		{"pgsql", &health.SQL{User: "ann", Password: password, TLS: settings}, []string{"", "S"}},
	}
}

// runAgainstTLSServer also reports whether the server has got any data through TLS.
func (c secretCheck) runAgainstTLSServer(t *testing.T, certificate string, maxVersion uint16, suites ...uint16) (r Result, hasSentData bool) {
	file := site + "/" + certificate + ".pem"
	pair, err := tls.LoadX509KeyPair(file, file)
	must(t, err)
	received := make(chan bool, 2)
	port := listen(t, func(conn net.Conn) {
		conn.SetDeadline(time.Now().Add(longTimeout))
		for i, answer := range c.answers {
			if i > 0 {
				conn.Read(make([]byte, 1000))
			}
			io.WriteString(conn, answer)
		}
		secure := tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS10, MaxVersion: maxVersion, CipherSuites: suites, NextProtos: []string{alpnHTTP2}})
		if greeting := map[string]string{"pops": "+OK\n", "imaps": "* OK\n"}[c.kind]; greeting != "" {
			io.WriteString(secure, greeting)
		}
		n, _ := secure.Read(make([]byte, 1))
		received <- n > 0
	})
	r = Run(t.Context(), newCheck(c.kind, port, c.protocol))
	return r, <-received
}

func TestSecretGoesOnlyToVerifiedServer(t *testing.T) {
	newSite(t)
	const good = site + "/good.pem"
	for _, c := range []struct {
		name, certificate string
		maxVersion        uint16
		settings          *health.TLS
		getsSecret        bool
	}{
		{"unknown authority", "good", 0, &health.TLS{Name: "good.test"}, false},
		{"another name", "good", tls.VersionTLS12, &health.TLS{Name: "other.test", CA: good}, false},
		{"expired", "expired", 0, &health.TLS{Name: "expired.test", CA: site + "/expired.pem"}, false},
		{"TLS 1.0", "good", tls.VersionTLS10, &health.TLS{Name: "good.test", CA: good}, false},
		{"verified", "good", 0, &health.TLS{Name: "good.test", CA: good}, true},
		{"verify = false", "expired", 0, anyCertificate(), true},
	} {
		for _, check := range listSecretChecks(c.settings) {
			r, hasSentData := check.runAgainstTLSServer(t, c.certificate, c.maxVersion)
			isWithheld := r.Outcome == Inconclusive && r.ServerIsUnverified && r.Answered
			if hasSentData != c.getsSecret || isWithheld == c.getsSecret {
				t.Errorf("%s, %s %+v: the server got data: %t; the result is %+v", c.name, check.kind, check.protocol, hasSentData, r)
			}
		}
	}
}

func TestCheckWithoutSecretAcceptsAnyCertificate(t *testing.T) {
	newSite(t)
	for _, check := range []secretCheck{
		{"https", &health.HTTP{Host: "other.test", Path: "/health?full=1", Headers: &[]string{"User-Agent: lb", "accept: */*"}}, nil},
		{"http_proxy", &health.HTTP{Path: "https://other.test/", User: "ann", Password: password}, []string{"", "HTTP/1.1 200 OK\r\n\r\n"}},
		{"grpc", &health.GRPC{Service: "shop", TLS: &health.TLS{}}, nil},
		{"tcp", &health.TCP{Send: "PING\r\n", TLS: &health.TLS{}}, nil},
		{"imaps", &health.Mailbox{}, nil},
		{"https", &health.HTTP{Path: "/replica?lag=16MB"}, nil},
	} {
		if r, hasSentData := check.runAgainstTLSServer(t, "expired", 0); !hasSentData || r.ServerIsUnverified {
			t.Errorf("%s %+v: the server got data: %t; the result is %+v", check.kind, check.protocol, hasSentData, r)
		}
	}
}

func TestSecretDoesNotGoOverInsecureCipher(t *testing.T) {
	newSite(t)
	check := listSecretChecks(&health.TLS{Name: "good.test", CA: site + "/good.pem"})[0]
	r, hasSentData := check.runAgainstTLSServer(t, "good", tls.VersionTLS12, tls.TLS_ECDHE_ECDSA_WITH_RC4_128_SHA, tls.TLS_ECDHE_RSA_WITH_RC4_128_SHA)
	if hasSentData || !r.ServerIsUnverified {
		t.Errorf("the server got data: %t; the result is %+v", hasSentData, r)
	}
}

// The server declines TLS, and asks for the password in clear.
func TestPostgresPasswordIsNotSentInClearToUnverifiedServer(t *testing.T) {
	port := listen(t, func(conn net.Conn) {
		conn.SetDeadline(time.Now().Add(longTimeout))
		request := make([]byte, 1000)
		const sslRequestSize = 8
		if n, _ := conn.Read(request); n == sslRequestSize {
			io.WriteString(conn, "N")
			return
		}
		io.WriteString(conn, "R\x00\x00\x00\x08\x00\x00\x00\x03")
		if n, _ := conn.Read(request); n > 0 && request[0] == 'p' {
			t.Errorf("the server got %q", request[:n])
		}
	})
	if r := Run(t.Context(), newCheck("pgsql", port, &health.SQL{User: "ann", Password: password})); !r.ServerIsUnverified {
		t.Errorf("the result is %+v", r)
	}
}
