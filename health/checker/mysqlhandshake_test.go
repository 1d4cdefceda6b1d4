package checker

import (
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"

	"saru/health"
)

// The server admits anybody, and reports what it was told.
func TestMySQLServerGetsCredentialsOnlyIfItsTLSIsAccepted(t *testing.T) {
	newSite(t)
	const file = site + "/good.pem"
	pair, err := tls.LoadX509KeyPair(file, file)
	must(t, err)
	for _, c := range []struct {
		offersTLS       bool
		verify          *bool
		name, ca, cause string
		outcome         Outcome
	}{
		{true, new(true), "good", "good", "", Passed},
		{true, new(true), "other", "good", "not other.test", Failed},
		{true, new(true), "good", "expired", "unknown authority", Failed},
		{false, new(true), "good", "good", "does not support TLS", Failed},
		{true, nil, "good", "good", "", Passed},
		{true, nil, "other", "good", "not other.test", Inconclusive},
		{false, nil, "good", "good", "does not support TLS", Failed},
	} {
		logins := make(chan string, 1)
		port := listen(t, func(conn net.Conn) {
			var sequence byte
			write := func(body string) { conn.Write(append([]byte{byte(len(body)), 0, 0, sequence}, body...)) }
			read := func() string {
				var header [4]byte
				io.ReadFull(conn, header[:])
				body := make([]byte, int(header[0])|int(header[1])<<8)
				io.ReadFull(conn, body)
				sequence = header[3] + 1
				return string(body)
			}
			flags := map[bool]string{false: "\x09\x82", true: "\x09\x8a"}[c.offersTLS]
			write("\x0a8.0\x00\x01\x00\x00\x00" + "12345678\x00" + flags + "\x21\x02\x00\x08\x00\x15" + strings.Repeat("\x00", 10) + "123456789012\x00mysql_native_password\x00")
			login := read()
			if c.offersTLS {
				secure := tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequestClientCert})
				conn = secure
				login = read()
				login += strings.Repeat("a certificate", len(secure.ConnectionState().PeerCertificates))
			}
			logins <- login
			write("\x00\x00\x00\x02\x00\x00\x00")
			read()
		})
		settings := &health.TLS{Verify: c.verify, Name: c.name + ".test", CA: verifyingTLS(c.ca).CA, Cert: file, Key: file}
		p := newCheck("mysql", port, &health.SQL{User: "ann", Password: password, Database: "shop", TLS: settings})
		// The length of the password's hash follows the name.
		want := "ann\x00\x14"
		if c.cause != "" {
			want = mysqlPlaceholderUser + "\x00\x00"
		}
		expectOutcome(t, p, c.outcome, c.cause)
		login, isTrusted := <-logins, c.outcome == Passed
		if !strings.Contains(login, want) || strings.HasSuffix(login, "a certificate") != isTrusted || strings.Contains(login, "shop") != isTrusted {
			t.Errorf("%+v: the server got %q", c, login)
		}
	}
}
