package alert

import (
	"crypto/tls"
	"log/slog"
	"net"
	"net/http/httptest"
	"net/textproto"
	"strings"
	"sync"
	"testing"

	"saru/internal/checkd/settings"
)

// serveMail plays a mail server that offers STARTTLS and does not know the user "gone". It
// returns what happened to the mail, or "" if none came.
func serveMail(conn net.Conn, secure *tls.Config) (delivery string) {
	defer conn.Close()
	smtp, envelope := textproto.NewConn(conn), ""
	smtp.PrintfLine("220 ready")
	for {
		line, err := smtp.ReadLine()
		switch to, isRecipient := strings.CutPrefix(line, "RCPT TO:"); {
		case err != nil, line == "QUIT":
			return delivery
		case strings.HasPrefix(line, "EHLO"):
			smtp.PrintfLine("250-hello\r\n250 STARTTLS")
		case line == "STARTTLS" && secure == nil:
			smtp.PrintfLine("454 TLS not available")
		case line == "STARTTLS":
			smtp.PrintfLine("220 go on")
			smtp, envelope = textproto.NewConn(tls.Server(conn, secure)), "TLS"
		case strings.HasPrefix(to, "<gone@"):
			smtp.PrintfLine("550 no such user")
		case line == "DATA":
			smtp.PrintfLine("354 go on")
			smtp.ReadDotBytes()
			smtp.PrintfLine("250 ok")
			delivery = envelope
		default:
			if smtp.PrintfLine("250 ok"); isRecipient {
				envelope += to
			}
		}
	}
}

func TestMailIsDeliveredDespiteTLSErrorsAndRefusedRecipients(t *testing.T) {
	// The HTTP server only supplies a certificate.
	web := httptest.NewTLSServer(nil)
	web.Close()
	good, old := web.TLS, web.TLS.Clone()
	old.MinVersion, old.MaxVersion = tls.VersionTLS10, tls.VersionTLS10
	for name, c := range map[string]struct {
		tls      *tls.Config
		to, want string
		failed   uint64
	}{
		"STARTTLS":             {good, "a@x b@x", "TLS<a@x><b@x>", 0},
		"STARTTLS is refused":  {nil, "a@x", "<a@x>", 0},
		"the handshake fails":  {old, "a@x", "<a@x>", 0},
		"a recipient has gone": {good, "a@x gone@x b@x", "TLS<a@x><b@x>", 1},
		"all have gone":        {good, "gone@x", "", 1},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		var got string
		var server sync.WaitGroup
		server.Go(func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				got += serveMail(conn, c.tls)
			}
		})
		s := New(slog.New(slog.NewTextHandler(t.Output(), nil)), nil)
		s.Configure(&settings.Settings{Mail: settings.Mail{Server: l.Addr().String()}})
		r := &rule{AlertRule: &settings.AlertRule{Recipients: strings.Fields(c.to), Events: []string{"start"}}}
		done := s.deliver(t.Context(), []alert{{rule: r, eventName: "start"}})
		l.Close()
		if server.Wait(); got != c.want || done != (got != "") || s.Stats().Failed != c.failed {
			t.Errorf("%s: delivered %q, want %q; done: %t, %+v", name, got, c.want, done, s.Stats())
		}
	}
}
