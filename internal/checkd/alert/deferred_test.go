package alert

import (
	"log/slog"
	"net"
	"net/textproto"
	"strings"
	"sync"
	"testing"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
)

// noCauses is a cluster that knows no cause of any failure.
type noCauses struct{ Cluster }

func (noCauses) CheckStatus(health.TargetCheckID) core.CheckStatus { return core.CheckStatus{} }

// acceptMail plays a mail server that gives the reply to the recipient "pager". It returns
// the recipients of the mails that it took.
func acceptMail(l net.Listener, reply string) (delivered string) {
	for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
		smtp, envelope := textproto.NewConn(conn), ""
		smtp.PrintfLine("220 ready")
		for line, err := smtp.ReadLine(); err == nil && line != "QUIT"; line, err = smtp.ReadLine() {
			answer := "250 ok"
			if strings.Contains(line, "pager@") {
				answer = reply
			}
			if to, is := strings.CutPrefix(line, "RCPT TO:"); is && answer == "250 ok" {
				envelope += to
			} else if line == "DATA" {
				smtp.PrintfLine("354 go on")
				smtp.ReadDotBytes()
				delivered += envelope
			}
			smtp.PrintfLine("%s", answer)
		}
		conn.Close()
	}
	return delivered
}

func TestOnlyDeferredRecipientsAreTriedAgain(t *testing.T) {
	const ok, later, never = "250 ok", "450 greylisted", "550 no such user"
	type step struct {
		after       time.Duration
		status      health.Status
		reply, want string
	}
	first := step{0, health.Down, later, "<ops@x>"}
	for name, steps := range map[string][]step{
		"until the server accepts": {
			first,
			{10 * time.Second, health.Down, ok, ""},
			{2 * retryInterval, health.Down, later, ""},
			{2 * retryInterval, health.Down, ok, "<pager@x>"},
			{2 * retryInterval, health.Down, ok, ""},
		},
		"until the server refuses": {first, {2 * retryInterval, health.Down, never, ""}, {2 * retryInterval, health.Down, ok, ""}},
		"until the outage ends":    {first, {10 * time.Second, health.Up, ok, ""}, {2 * retryInterval, health.Up, ok, ""}},
		"and refused ones never":   {{0, health.Down, never, "<ops@x>"}, {2 * retryInterval, health.Down, ok, ""}},
	} {
		now := time.Now()
		set := newSettings(1, settings.AlertRule{Recipients: []string{"ops@x", "pager@x"}, Events: []string{"down"}})
		s := New(slog.New(slog.NewTextHandler(t.Output(), nil)), noCauses{})
		s.schedule.notes = fakeNotes{map[string]core.SharedNote{}, &now, 0}
		s.schedule.configure(set)
		for i, step := range steps {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			must(t, err)
			var got string
			var server sync.WaitGroup
			server.Go(func() { got = acceptMail(l, step.reply) })
			set.Mail.Server = l.Addr().String()
			s.Configure(set)
			now = time.Now().Add(step.after)
			s.schedule.observeTable(set.Table(health.Assume(step.status), now), now)
			for lane, batch := range s.schedule.takeDueBatches(now) {
				s.deliverBatch(t.Context(), lane, batch)
			}
			l.Close()
			if server.Wait(); got != step.want {
				t.Errorf("%s, step %d: the mail went to %q, want %q", name, i, got, step.want)
			}
		}
	}
}

func TestCommandThatDiedOfASignalIsNotRepeated(t *testing.T) {
	s := New(slog.New(slog.NewTextHandler(t.Output(), nil)), nil)
	r := &rule{AlertRule: new(programRule(health.Mon, "down", newHarness(t).script("trap 'kill 0' EXIT; echo paged")))}
	if done := s.deliver(t.Context(), []alert{{rule: r, eventName: "down"}}); !done || s.Stats().Failed != 1 {
		t.Errorf("done: %t, %+v", done, s.Stats())
	}
}
