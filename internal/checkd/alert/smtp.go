package alert

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/smtp"
	"net/textproto"
	"strconv"

	"saru/internal/checkd/settings"
)

// sendBySMTP sends a message to the recipients that the server accepts. It returns those that
// neither got the message nor were refused for good. ctx must end afterwards.
func (s *Sender) sendBySMTP(ctx context.Context, server string, m *mailMessage) (sent bool, deferred []string, err error) {
	c, err := s.dialSMTP(ctx, server, true)
	if err != nil {
		return false, m.to, err
	}
	defer c.Quit()
	if err := c.Mail(m.from); err != nil {
		return false, m.to, err
	}
	var accepted []string
	var refusals []error
	for _, to := range m.to {
		err := c.Rcpt(to)
		if err == nil {
			accepted = append(accepted, to)
			continue
		}
		refusals = append(refusals, fmt.Errorf("recipient %s: %w", to, err))
		if reply, is := errors.AsType[*textproto.Error](err); !is || reply.Code < 500 { // RFC 5321, section 4.2.1
			deferred = append(deferred, to)
		}
	}
	if accepted == nil {
		return false, deferred, errors.Join(refusals...)
	}
	data, err := c.Data()
	if err == nil {
		_, err = data.Write(m.text)
		err = cmp.Or(err, data.Close())
	}
	if err != nil {
		deferred = append(deferred, accepted...)
	}
	return err == nil, deferred, errors.Join(append(refusals, err)...)
}

// dialSMTP returns a session that ends with ctx. Like mail servers among themselves, it accepts
// any certificate and falls back to clear text (RFC 7435). No password is sent.
func (s *Sender) dialSMTP(ctx context.Context, server string, tryTLS bool) (*smtp.Client, error) {
	host, port, err := settings.SplitPort(server)
	if err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(int(cmp.Or(port, 25)))))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	c, err := smtp.NewClient(conn, host)
	if err == nil {
		err = c.Hello(cmp.Or(s.hostname, "localhost"))
	}
	if err != nil {
		return nil, err
	}
	if offered, _ := c.Extension("STARTTLS"); offered && tryTLS {
		if err := c.StartTLS(&tls.Config{ServerName: host, InsecureSkipVerify: true}); err != nil {
			conn.Close()
			s.log.Warn("STARTTLS failed; sending the alert in clear text", "server", server, "err", err)
			return s.dialSMTP(ctx, server, false)
		}
	}
	return c, nil
}
