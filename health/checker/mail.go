package checker

import (
	"cmp"
	"fmt"
	"net"
	"strings"

	"saru/health"
)

// checkSMTP reads the greeting and sends EHLO, or HELO if the server does not know EHLO (RFC
// 5321, section 3.2).
func (s *session) checkSMTP(p *health.SMTP) error {
	st, err := s.dialGreetingServer()
	if err != nil {
		return err
	}
	if err := st.requireReply("", "220"); err != nil {
		return err
	}
	name := cmp.Or(p.Helo, smtpAddressLiteral(st.conn.LocalAddr()))
	s.currentStep = "EHLO"
	reply, err := st.runCommand("EHLO "+name, "250")
	switch {
	case p.StartTLS && err == nil: // RFC 3207, section 4
		if st, err = s.negotiateStartTLS(st, "STARTTLS", "220"); err == nil {
			s.currentStep = "EHLO over TLS"
			err = st.requireReply("EHLO "+name, "250")
		}
	case !p.StartTLS && isBadReply(err) && strings.HasPrefix(reply, "5"):
		s.currentStep = "HELO"
		err = st.requireReply("HELO "+name, "250")
	}
	if err == nil {
		st.quit()
	}
	return err
}

// smtpAddressLiteral names this machine without DNS (RFC 5321, section 4.1.3).
func smtpAddressLiteral(local net.Addr) string {
	host, _, _ := net.SplitHostPort(local.String())
	if strings.Contains(host, ":") {
		host = "IPv6:" + host
	}
	return "[" + host + "]"
}

// checkPOP follows RFC 1939, sections 4 and 7. Like checkIMAP, it sends a command after the
// login, because Dovecot accepts a login before it finds that its storage is broken.
func (s *session) checkPOP(p *health.Mailbox) error {
	st, err := s.dialGreetingServer()
	if err != nil {
		return err
	}
	if err := st.requireReply("", "+OK"); err != nil {
		return err
	}
	if p.StartTLS { // RFC 2595, section 4
		if st, err = s.negotiateStartTLS(st, "STLS", "+OK"); err != nil {
			return err
		}
	}
	if p.User != "" {
		s.currentStep = "login"
		for _, command := range []string{"USER " + p.User, "PASS " + p.Password, "STAT"} {
			if err := st.requireReply(command, "+OK"); err != nil {
				return err
			}
		}
	}
	st.quit()
	return nil
}

var imapEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// checkIMAP follows RFC 9051, sections 6.2.3 and 7.1.
func (s *session) checkIMAP(p *health.Mailbox) error {
	st, err := s.dialGreetingServer()
	if err != nil {
		return err
	}
	greeting, err := st.readLine()
	upper := strings.ToUpper(greeting)
	// STARTTLS is not allowed after PREAUTH.
	loggedIn := strings.HasPrefix(upper, "* PREAUTH")
	switch {
	case err != nil:
		return err
	case loggedIn && p.StartTLS, !loggedIn && !strings.HasPrefix(upper, "* OK"):
		return badReplyError(greeting)
	case p.StartTLS:
		if st, err = s.imapStartTLS(st); err != nil {
			return err
		}
	}
	if p.User != "" && !loggedIn {
		s.currentStep = "login"
		login := fmt.Sprintf(`LOGIN "%s" "%s"`, imapEscaper.Replace(p.User), imapEscaper.Replace(p.Password))
		if err := st.imapCommand("A", login); err != nil {
			return err
		}
		if err := st.imapCommand("B", "NOOP"); err != nil {
			return err
		}
	}
	// As in textStream.quit, a failed logout does not fail the check.
	_ = st.imapCommand("C", "LOGOUT")
	return nil
}

// imapStartTLS switches an IMAP connection to TLS (RFC 9051, section 6.2.1).
func (s *session) imapStartTLS(plain *textStream) (*textStream, error) {
	s.currentStep = "STARTTLS"
	config, err := s.tlsConfig("")
	if err == nil {
		err = plain.imapCommand("S", "STARTTLS")
	}
	if err != nil {
		return nil, err
	}
	return s.startTLS(plain, config)
}

// imapCommand sends an IMAP command and waits for its OK.
func (st *textStream) imapCommand(tag, command string) error {
	if err := st.send(tag + " " + command); err != nil {
		return err
	}
	for {
		line, err := st.readLine()
		switch {
		case err != nil || strings.HasPrefix(strings.ToUpper(line), tag+" OK"):
			return err
		case !strings.HasPrefix(line, "* "):
			return badReplyError(strings.TrimPrefix(line, tag+" "))
		}
	}
}

// checkNNTP passes if the news server greets with a code of 20x (RFC 3977, section 5.1).
func (s *session) checkNNTP() error {
	st, err := s.dialGreetingServer()
	if err != nil {
		return err
	}
	if err = st.requireReply("", "20"); err == nil {
		st.quit()
	}
	return err
}
