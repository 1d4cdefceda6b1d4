package checker

import (
	"cmp"
	"fmt"
	"net"
	"strings"

	"saru/health"
)

// smtp follows RFC 5321, section 3.2.
func (s *session) smtp(p *health.SMTP) error {
	st, err := s.greeted()
	if err != nil {
		return err
	}
	if err := st.require("", "220"); err != nil {
		return err
	}
	name := cmp.Or(p.Helo, addressLiteral(st.conn.LocalAddr()))
	s.step = "EHLO"
	reply, err := st.ask("EHLO "+name, "250")
	switch {
	case p.StartTLS && err == nil: // RFC 3207, section 4
		if st, err = s.askForTLS(st, "STARTTLS", "220"); err == nil {
			s.step = "EHLO over TLS"
			err = st.require("EHLO "+name, "250")
		}
	case !p.StartTLS && isRefusal(err) && strings.HasPrefix(reply, "5"):
		s.step = "HELO"
		err = st.require("HELO "+name, "250")
	}
	if err == nil {
		st.quit()
	}
	return err
}

// addressLiteral names this machine without DNS (RFC 5321, section 4.1.3).
func addressLiteral(local net.Addr) string {
	host, _, _ := net.SplitHostPort(local.String())
	if strings.Contains(host, ":") {
		host = "IPv6:" + host
	}
	return "[" + host + "]"
}

// pop follows RFC 1939, sections 4 and 7. Like imap, it sends a command after the login:
// Dovecot accepts a login before it finds that its storage is broken.
func (s *session) pop(p *health.Mailbox) error {
	st, err := s.greeted()
	if err != nil {
		return err
	}
	if err := st.require("", "+OK"); err != nil {
		return err
	}
	if p.StartTLS { // RFC 2595, section 4
		if st, err = s.askForTLS(st, "STLS", "+OK"); err != nil {
			return err
		}
	}
	if p.User != "" {
		s.step = "login"
		for _, command := range []string{"USER " + p.User, "PASS " + p.Password, "STAT"} {
			if err := st.require(command, "+OK"); err != nil {
				return err
			}
		}
	}
	st.quit()
	return nil
}

var imapEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// imap follows RFC 9051, sections 6.2.3 and 7.1.
func (s *session) imap(p *health.Mailbox) error {
	st, err := s.greeted()
	if err != nil {
		return err
	}
	greeting, err := st.line()
	upper := strings.ToUpper(greeting)
	loggedIn := strings.HasPrefix(upper, "* PREAUTH") // that state has no STARTTLS
	switch {
	case err != nil:
		return err
	case loggedIn && p.StartTLS, !loggedIn && !strings.HasPrefix(upper, "* OK"):
		return refusal(greeting)
	case p.StartTLS:
		if st, err = s.imapStartTLS(st); err != nil {
			return err
		}
	}
	if p.User != "" && !loggedIn {
		s.step = "login"
		login := fmt.Sprintf(`LOGIN "%s" "%s"`, imapEscaper.Replace(p.User), imapEscaper.Replace(p.Password))
		if err := st.tagged("A", login); err != nil {
			return err
		}
		if err := st.tagged("B", "NOOP"); err != nil {
			return err
		}
	}
	_ = st.tagged("C", "LOGOUT") // as for quit
	return nil
}

// imapStartTLS follows RFC 9051, section 6.2.1.
func (s *session) imapStartTLS(plain *stream) (*stream, error) {
	s.step = "STARTTLS"
	config, err := s.tlsConfig("")
	if err == nil {
		err = plain.tagged("S", "STARTTLS")
	}
	if err != nil {
		return nil, err
	}
	return s.startTLS(plain, config)
}

// tagged sends an IMAP command and waits for its OK.
func (st *stream) tagged(tag, command string) error {
	if err := st.send(tag + " " + command); err != nil {
		return err
	}
	for {
		line, err := st.line()
		switch {
		case err != nil || strings.HasPrefix(strings.ToUpper(line), tag+" OK"):
			return err
		case !strings.HasPrefix(line, "* "):
			return refusal(strings.TrimPrefix(line, tag+" "))
		}
	}
}

// nntp follows RFC 3977, section 5.1.
func (s *session) nntp() error {
	st, err := s.greeted()
	if err != nil {
		return err
	}
	if err = st.require("", "20"); err == nil {
		st.quit()
	}
	return err
}
