package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"log/syslog"
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"saru/internal/config"
)

var syslogFacilities = map[string]syslog.Priority{
	"daemon": syslog.LOG_DAEMON, "user": syslog.LOG_USER,
	"local0": syslog.LOG_LOCAL0, "local1": syslog.LOG_LOCAL1, "local2": syslog.LOG_LOCAL2, "local3": syslog.LOG_LOCAL3,
	"local4": syslog.LOG_LOCAL4, "local5": syslog.LOG_LOCAL5, "local6": syslog.LOG_LOCAL6, "local7": syslog.LOG_LOCAL7,
}

// NewLogger returns the log of the program called tag, and a function that flushes it with a
// short timeout. facility is a syslog facility, or "-" for standard error. Without a syslog
// socket, as in a container, the log goes to standard error too. The level may change while
// the log is in use.
//
// Logging never blocks on the log's reader.
func NewLogger(tag, facility string, level slog.Leveler) (*slog.Logger, func(), error) {
	if facility == "-" {
		if isJournal(os.Stderr) {
			log, flush := newJournalLogger(os.Stderr, level)
			return log, flush, nil
		}
		log, flush := newTerminalLogger(os.Stderr, level)
		return log, flush, nil
	}
	pri, ok := syslogFacilities[facility]
	if !ok {
		return nil, nil, config.Invalidf("--log_facility %q: no such facility; use \"-\" for the terminal, or %s", facility, facilityNames())
	}
	w, err := syslog.New(pri, tag)
	if err != nil {
		return NewLogger(tag, "-", level)
	}
	q := newLogQueue()
	return slog.New(&syslogHandler{queue: q, writerForLevel: func(l slog.Level) func(string) error { return syslogWriterFor(w, l) }, level: level}), q.close, nil
}

func newTerminalLogger(w io.Writer, level slog.Leveler) (*slog.Logger, func()) {
	q := newLogQueue()
	write := func(text string) error { _, err := io.WriteString(w, text); return err }
	return slog.New(slog.NewTextHandler(queueWriter{q, write}, &slog.HandlerOptions{Level: level, ReplaceAttr: formatMAC})), q.close
}

func facilityNames() string {
	return strings.Join(slices.Sorted(maps.Keys(syslogFacilities)), ", ")
}

// A syslogHandler writes records as text to syslog or the journal, at syslog's own levels.
type syslogHandler struct {
	queue *logQueue
	// writerForLevel returns the function that writes a line at a level.
	writerForLevel func(slog.Level) func(string) error
	level          slog.Leveler
	// wrappers replay the calls of WithAttrs and WithGroup on the text handler that Handle
	// creates for each record.
	wrappers []func(slog.Handler) slog.Handler
}

func (h *syslogHandler) Enabled(_ context.Context, l slog.Level) bool { return l >= h.level.Level() }

func (h *syslogHandler) Handle(ctx context.Context, r slog.Record) error {
	var b bytes.Buffer
	var t slog.Handler = slog.NewTextHandler(io.Writer(&b), &slog.HandlerOptions{Level: h.level, ReplaceAttr: dropTimeAndLevel})
	for _, w := range h.wrappers {
		t = w(t)
	}
	if err := t.Handle(ctx, r); err != nil {
		return err
	}
	h.queue.enqueue(logLine{h.writerForLevel(r.Level), b.String()})
	return nil
}

func syslogWriterFor(w *syslog.Writer, l slog.Level) func(string) error {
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
	return h.withWrapper(func(t slog.Handler) slog.Handler { return t.WithAttrs(a) })
}

func (h *syslogHandler) WithGroup(name string) slog.Handler {
	return h.withWrapper(func(t slog.Handler) slog.Handler { return t.WithGroup(name) })
}

func (h *syslogHandler) withWrapper(f func(slog.Handler) slog.Handler) *syslogHandler {
	return &syslogHandler{h.queue, h.writerForLevel, h.level, append(slices.Clip(h.wrappers), f)}
}

func dropTimeAndLevel(groups []string, a slog.Attr) slog.Attr {
	if len(groups) == 0 && (a.Key == slog.TimeKey || a.Key == slog.LevelKey) {
		return slog.Attr{}
	}
	return formatMAC(groups, a)
}

// formatMAC formats MAC addresses, which slog would print as raw bytes.
func formatMAC(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() != slog.KindAny {
		return a
	}
	if mac, is := a.Value.Any().(net.HardwareAddr); is {
		a.Value = slog.StringValue(mac.String())
	}
	return a
}

// isJournal reports whether systemd's journal reads f. In that case JOURNAL_STREAM has the
// device and inode of f (systemd.exec(5)).
func isJournal(f *os.File) bool {
	var st unix.Stat_t
	return unix.Fstat(int(f.Fd()), &st) == nil && os.Getenv("JOURNAL_STREAM") == fmt.Sprintf("%d:%d", st.Dev, st.Ino)
}

// JournalPrefix returns the line prefix that gives the journal a level (sd-daemon(3)), or ""
// if the journal does not read f.
func JournalPrefix(f *os.File, l slog.Level) string {
	if !isJournal(f) {
		return ""
	}
	return syslogPriorityPrefix(l)
}

func syslogPriorityPrefix(l slog.Level) string {
	switch {
	case l >= slog.LevelError:
		return "<3>"
	case l >= slog.LevelWarn:
		return "<4>"
	case l >= slog.LevelInfo:
		return "<6>"
	}
	return "<7>"
}

// newJournalLogger returns a logger and its flush function. The lines leave out the time and
// the level, which the journal records itself.
func newJournalLogger(w io.Writer, level slog.Leveler) (*slog.Logger, func()) {
	q := newLogQueue()
	at := func(l slog.Level) func(string) error {
		return func(text string) error { _, err := io.WriteString(w, syslogPriorityPrefix(l)+text); return err }
	}
	return slog.New(&syslogHandler{queue: q, writerForLevel: at, level: level}), q.close
}

// SetDefaultLogger sends what libraries write to the packages log and slog to the logger.
func SetDefaultLogger(logger *slog.Logger) {
	slog.SetDefault(logger)
	log.SetOutput(stdLogWriter{logger})
}

// A stdLogWriter logs each line of package log. The complaints of net/http about an HTTP/2
// server get the debug level: each run of a check would repeat them, and the check's result
// names the error anyway.
type stdLogWriter struct{ logger *slog.Logger }

func (w stdLogWriter) Write(b []byte) (int, error) {
	line, level := strings.TrimSuffix(string(b), "\n"), slog.LevelInfo
	if strings.HasPrefix(line, "protocol error: received ") || strings.HasPrefix(line, "http2: Transport received ") {
		level = slog.LevelDebug
	}
	w.logger.Log(context.Background(), level, line)
	return len(b), nil
}
