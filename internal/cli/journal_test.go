package cli

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// The journal learns each line's level, from the daemon's log and from its last words; nobody
// else is shown the numbers.
func TestJournalKnowsLevels(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	stderr := os.Stderr
	os.Stderr = w
	defer func() { os.Stderr = stderr }()
	t.Setenv("JOURNAL_STREAM", "1:1") // of another stream
	if p := JournalPrefix(w, slog.LevelError); p != "" {
		t.Errorf("the prefix is %q where the journal does not read", p)
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(w.Fd()), &st); err != nil {
		t.Fatal(err)
	}
	t.Setenv("JOURNAL_STREAM", fmt.Sprintf("%d:%d", st.Dev, st.Ino))
	log, end, err := NewLogger("saru", "-", slog.LevelDebug)
	if err != nil {
		t.Fatal(err)
	}
	log.Error("a")
	log.Warn("b", "n", 1, "mac", net.HardwareAddr{2, 0, 0, 0, 0, 7})
	log.With("share", 2).Info("c")
	log.Debug("d")
	end()
	fmt.Fprintln(w, JournalPrefix(w, slog.LevelError)+"saru: the end")
	w.Close()
	got, err := io.ReadAll(r)
	const want = "<3>msg=a\n<4>msg=b n=1 mac=02:00:00:00:00:07\n<6>msg=c share=2\n<7>msg=d\n<3>saru: the end\n"
	if err != nil || string(got) != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
