package alert

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net/mail"
	"strings"
	"time"

	"saru/internal/daemon/program"
)

// A mailMessage is a mail and its envelope.
type mailMessage struct {
	from string
	to   []string
	text []byte
	// isRetry is true if the header may name more recipients than the envelope.
	isRetry bool
}

// sendMail sends alerts of one rule as one message. It may reach some recipients and still
// return an error. The recipients that the server deferred are then recorded for another
// attempt.
func (s *Sender) sendMail(ctx context.Context, alerts []alert) (sent bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	via := s.settings.Load().Mail
	m, err := composeMessage(cmp.Or(via.From, "checkd@"+s.hostname), s.hostname, alerts)
	if err != nil {
		return false, fmt.Errorf("compose mail: %w", err)
	}
	var deferred []string
	if via.Server == "" {
		sent, deferred, err = s.sendByLocalMailer(ctx, m)
	} else if sent, deferred, err = s.sendBySMTP(ctx, via.Server, m); err != nil {
		err = fmt.Errorf("mail.server = %q: %w", via.Server, err)
	}
	// A first attempt that reached nobody stays due in the schedule, for any director.
	if sent || m.isRetry {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.schedule.setDeferredRecipients(alerts, deferred, time.Now())
	}
	return sent, err
}

// sendByLocalMailer is like sendBySMTP, for the local mailer.
func (s *Sender) sendByLocalMailer(ctx context.Context, m *mailMessage) (sent bool, deferred []string, err error) {
	args := []string{s.sendmailPath, "-oi", "-t"}
	// A retry gets here if a reload has removed mail.server.
	if m.isRetry {
		args = append([]string{s.sendmailPath, "-oi", "--"}, m.to...)
	}
	text := bytes.ReplaceAll(m.text, []byte("\r\n"), []byte("\n"))
	if _, err := runCommand(ctx, program.Command{Args: args, Stdin: text, KeepChildren: true}); err != nil {
		return false, m.to, fmt.Errorf("%w; check the local mailer, or set mail.server", err)
	}
	return true, nil, nil
}

// composeMessage writes the message of RFC 5322 that reports the alerts.
func composeMessage(from, host string, alerts []alert) (*mailMessage, error) {
	var addresses, names []string
	for _, mailbox := range append([]string{from}, alerts[0].Recipients...) {
		a, err := mail.ParseAddress(qualifyMailbox(mailbox))
		if err != nil {
			return nil, fmt.Errorf("%q: %w", mailbox, err)
		}
		addresses, names = append(addresses, a.Address), append(names, a.String())
	}
	// A line may have 998 bytes. Encoded words are longer than their text, but can be folded.
	subject := mime.QEncoding.Encode("UTF-8", fmt.Sprintf("%.900s", mailSubjectLine(alerts)))
	var text bytes.Buffer
	for _, field := range [][2]string{
		{"Date", time.Now().Format(time.RFC1123Z)},
		{"Message-ID", "<" + rand.Text() + "@" + cmp.Or(host, "localhost") + ">"},
		{"From", names[0]},
		{"To", strings.Join(names[1:], ",\r\n ")},
		{"Subject", strings.ReplaceAll(subject, "?= =?", "?=\r\n =?")},
		{"Auto-Submitted", "auto-generated"}, // RFC 3834: no vacation replies
		{"MIME-Version", "1.0"},
		{"Content-Type", "text/plain; charset=UTF-8"},
		{"Content-Transfer-Encoding", "quoted-printable"},
	} {
		fmt.Fprintf(&text, "%s: %s\r\n", field[0], field[1])
	}
	body := quotedprintable.NewWriter(&text)
	// The first empty line ends the header.
	for i := range alerts {
		// Writing to a bytes.Buffer cannot fail.
		_, _ = io.WriteString(body, "\n"+alerts[i].formatBody(host))
	}
	_ = body.Close()
	m := &mailMessage{from: addresses[0], to: addresses[1:], text: text.Bytes(), isRetry: alerts[0].isRetry()}
	if m.isRetry {
		m.to = alerts[0].deferredRecipients
	}
	return m, nil
}

func qualifyMailbox(mailbox string) string {
	if strings.Contains(mailbox, "@") {
		return mailbox
	}
	return mailbox + "@localhost"
}
