package cli

import (
	"fmt"
	"io"
	"log/slog"
	"os"

	"golang.org/x/sys/unix"
)

// isJournal reports whether systemd's journal reads f: JOURNAL_STREAM has the device and inode
// of its socket then (systemd.exec(5)).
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
	return prefix(l)
}

func prefix(l slog.Level) string {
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

// toJournal leaves out the time and the level, which the journal has.
func toJournal(w io.Writer, level slog.Leveler) (*slog.Logger, func()) {
	q := newQueue()
	at := func(l slog.Level) func(string) error {
		return func(text string) error { _, err := io.WriteString(w, prefix(l)+text); return err }
	}
	return slog.New(&syslogHandler{q: q, at: at, level: level}), q.close
}
