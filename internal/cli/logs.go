// Package logs sets up a daemon's log as its command line asks: to the
// terminal or to a syslog facility, at a level that may change.
package cli

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"log/syslog"
	"net"
	"os"
	"slices"
	"strings"

	"saru/internal/config"
)

var facilities = map[string]syslog.Priority{
	"daemon": syslog.LOG_DAEMON, "user": syslog.LOG_USER,
	"local0": syslog.LOG_LOCAL0, "local1": syslog.LOG_LOCAL1, "local2": syslog.LOG_LOCAL2, "local3": syslog.LOG_LOCAL3,
	"local4": syslog.LOG_LOCAL4, "local5": syslog.LOG_LOCAL5, "local6": syslog.LOG_LOCAL6, "local7": syslog.LOG_LOCAL7,
}

// NewLogger returns the log of the program called tag, and a function that flushes it with a
// short timeout. facility is a syslog facility, or "-" for standard error. Without a
// syslog socket, as in a container, the log goes to standard error too.
//
// Logging never blocks on the log's reader.
func NewLogger(tag, facility string, level slog.Leveler) (*slog.Logger, func(), error) {
	if facility == "-" {
		if isJournal(os.Stderr) {
			log, end := toJournal(os.Stderr, level)
			return log, end, nil
		}
		log, end := toTerminal(os.Stderr, level)
		return log, end, nil
	}
	pri, ok := facilities[facility]
	if !ok {
		return nil, nil, config.Invalidf("--log_facility %q: no such facility; use \"-\" for the terminal, or %s", facility, names())
	}
	w, err := syslog.New(pri, tag)
	if err != nil {
		return NewLogger(tag, "-", level)
	}
	q := newQueue()
	return slog.New(&syslogHandler{q: q, at: func(l slog.Level) func(string) error { return toSyslog(w, l) }, level: level}), q.close, nil
}

func toTerminal(w io.Writer, level slog.Leveler) (*slog.Logger, func()) {
	q := newQueue()
	write := func(text string) error { _, err := io.WriteString(w, text); return err }
	return slog.New(slog.NewTextHandler(queueWriter{q, write}, &slog.HandlerOptions{Level: level, ReplaceAttr: readable})), q.close
}

func names() string {
	var n []string
	for k := range facilities {
		n = append(n, k)
	}
	slices.Sort(n)
	return strings.Join(n, ", ")
}

// A syslogHandler writes records as text to syslog or the journal, at syslog's own levels.
type syslogHandler struct {
	q     *queue
	at    func(slog.Level) func(string) error // returns the writer for a level
	level slog.Leveler
	wrap  []func(slog.Handler) slog.Handler
}

func (h *syslogHandler) Enabled(_ context.Context, l slog.Level) bool { return l >= h.level.Level() }

func (h *syslogHandler) Handle(ctx context.Context, r slog.Record) error {
	var b bytes.Buffer
	var t slog.Handler = slog.NewTextHandler(io.Writer(&b), &slog.HandlerOptions{Level: h.level, ReplaceAttr: dropTimeAndLevel})
	for _, w := range h.wrap {
		t = w(t)
	}
	if err := t.Handle(ctx, r); err != nil {
		return err
	}
	h.q.put(line{h.at(r.Level), b.String()})
	return nil
}

func toSyslog(w *syslog.Writer, l slog.Level) func(string) error {
	switch {
	case l >= slog.LevelError:
		return w.Err
	case l >= slog.LevelWarn:
		return w.Warning
	case l >= slog.LevelInfo:
		return w.Info
	default:
		return w.Debug
	}
}

func (h *syslogHandler) WithAttrs(a []slog.Attr) slog.Handler {
	return h.with(func(t slog.Handler) slog.Handler { return t.WithAttrs(a) })
}

func (h *syslogHandler) WithGroup(name string) slog.Handler {
	return h.with(func(t slog.Handler) slog.Handler { return t.WithGroup(name) })
}

func (h *syslogHandler) with(f func(slog.Handler) slog.Handler) *syslogHandler {
	return &syslogHandler{h.q, h.at, h.level, append(slices.Clip(h.wrap), f)}
}

func dropTimeAndLevel(groups []string, a slog.Attr) slog.Attr {
	if len(groups) == 0 && (a.Key == slog.TimeKey || a.Key == slog.LevelKey) {
		return slog.Attr{}
	}
	return readable(groups, a)
}

// readable formats MAC addresses, which slog would print as raw bytes.
func readable(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() != slog.KindAny {
		return a
	}
	if mac, is := a.Value.Any().(net.HardwareAddr); is {
		a.Value = slog.StringValue(mac.String())
	}
	return a
}
