package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/config"
)

func TestUnknownFacilityIsBadInput(t *testing.T) {
	if _, _, err := NewLogger("saru", "mail9", slog.LevelInfo); config.ExitStatus(err) != 2 {
		t.Errorf("New: %v, want bad input", err)
	}
}

func TestLogLevelCanChangeWhileInUse(t *testing.T) {
	var level slog.LevelVar
	l, end, err := NewLogger("saru", "-", &level)
	if err != nil {
		t.Fatal(err)
	}
	defer end()
	for _, debug := range []bool{false, true, false} {
		level.Set(slog.LevelInfo)
		if debug {
			level.Set(slog.LevelDebug)
		}
		if got := l.Enabled(context.Background(), slog.LevelDebug); got != debug {
			t.Errorf("debug=%v: debug records enabled = %v", debug, got)
		}
	}
}

// A fakeTerminal collects what is written to it. Write blocks while the test holds mu.
type fakeTerminal struct {
	mu    sync.Mutex
	text  strings.Builder
	fails bool
}

func (w *fakeTerminal) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fails {
		return 0, errors.New("broken pipe")
	}
	return w.text.Write(p)
}

// All lines are written in order, and the flush waits for them.
func TestLogLinesAreWrittenInOrder(t *testing.T) {
	w := &fakeTerminal{}
	log, end := newTerminalLogger(w, slog.LevelInfo)
	for i := range 1000 {
		log.Info("line", "n", i)
	}
	end()
	lines := strings.Split(strings.TrimSpace(w.text.String()), "\n")
	if len(lines) != 1000 {
		t.Fatalf("%d of 1000 lines", len(lines))
	}
	for i, l := range lines {
		if !strings.HasSuffix(l, fmt.Sprintf("n=%d", i)) {
			t.Fatalf("line %d is %q", i, l)
		}
	}
	// Logging after the flush does no harm.
	log.Info("after the end")
}

// Logging does not block on a stalled reader, and the queue stays within its bound. The number
// of dropped lines is logged when the reader continues.
func TestStalledLogReaderDropsAndCountsLines(t *testing.T) {
	w := &fakeTerminal{}
	log, end := newTerminalLogger(w, slog.LevelInfo)
	w.mu.Lock()
	long := strings.Repeat("x", 1000)
	const many = 3 * maxQueuedBytes / 1000
	for range many {
		log.Info(long)
	}
	w.mu.Unlock()
	end()
	got := w.text.String()
	if n := len(got); n < maxQueuedBytes/2 || n > maxQueuedBytes+1000 {
		t.Errorf("%d bytes were kept, want at most %d", n, maxQueuedBytes)
	}
	dropped := 0
	// There may be several reports: the first can be written before the last line is dropped.
	for _, report := range strings.Split(got, "lines_dropped=")[1:] {
		var n int
		if _, err := fmt.Sscan(report, &n); err != nil {
			t.Error(err)
		}
		dropped += n
	}
	if dropped == 0 || dropped+strings.Count(got, long) != many {
		t.Errorf("%d dropped and %d written of %d", dropped, strings.Count(got, long), many)
	}
}

func TestFlushTimesOutOnStalledLogReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		goOn := make(chan struct{})
		log, end := newTerminalLogger(blockingWriter(func() { <-goOn }), slog.LevelInfo)
		log.Info("line")
		start := time.Now()
		end()
		if d := time.Since(start); d != flushTimeout {
			t.Errorf("the end took %v, want %v", d, flushTimeout)
		}
		close(goOn)
	})
}

type blockingWriter func()

func (r blockingWriter) Write(p []byte) (int, error) { r(); return len(p), nil }

// A log whose reader is gone loses its lines, and nothing else happens.
func TestLogIgnoresWriteErrors(t *testing.T) {
	w := &fakeTerminal{fails: true}
	log, end := newTerminalLogger(w, slog.LevelInfo)
	log.Info("line")
	end()
}

// An operator finds a machine by its MAC address, so the address must be readable.
func TestLogFormatsMACAddresses(t *testing.T) {
	w := &fakeTerminal{}
	log, end := newTerminalLogger(w, slog.LevelInfo)
	log.Info("a", "mac", net.HardwareAddr{0xea, 0x77, 0x47, 0x86, 0x4c, 0x6a})
	end()
	if got := w.text.String(); !strings.HasSuffix(got, "msg=a mac=ea:77:47:86:4c:6a\n") {
		t.Errorf("got %q", got)
	}
}

// The journal gets each line's level as a prefix, also that of the final error message. Other
// readers get no prefix.
func TestJournalLinesHaveLevelPrefix(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	stderr := os.Stderr
	os.Stderr = w
	defer func() { os.Stderr = stderr }()
	// These numbers belong to another stream.
	t.Setenv("JOURNAL_STREAM", "1:1")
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
