package task

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// watchdogMessages runs feed for some virtual time with the given WATCHDOG_USEC, and returns
// the messages that a mock of systemd received.
func watchdogMessages(t *testing.T, usec string, d time.Duration, feed func(context.Context, Watchdog)) (messages []string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "n")
	socket, err := net.ListenPacket("unixgram", path)
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", usec)
	t.Setenv("WATCHDOG_PID", "")
	w, err := NewWatchdog(slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), d)
		defer cancel()
		feed(ctx, w)
	})
	const end = "END=1"
	NotifySystemd(slog.Default(), slog.LevelError, end)
	for buf := make([]byte, 256); ; {
		n, _, err := socket.ReadFrom(buf)
		if err != nil {
			t.Fatal(err)
		}
		if string(buf[:n]) == end {
			return messages
		}
		messages = append(messages, string(buf[:n]))
	}
}

func TestWatchdogIsFedOnlyWhileDaemonIsAlive(t *testing.T) {
	feed := func(err error) func(context.Context, Watchdog) {
		return func(ctx context.Context, w Watchdog) { w.Feed(ctx, func() error { return err }) }
	}
	feedWithStatus := func(alive bool) func(context.Context, Watchdog) {
		return func(ctx context.Context, w Watchdog) {
			_ = w.FeedWithStatus(ctx, func() (string, bool) { return "up", alive })
		}
	}
	for _, c := range []struct {
		name, usec string
		feed       func(context.Context, Watchdog)
		message    string
		count      int
	}{
		{"alive", "21000000", feed(nil), "WATCHDOG=1", 4},
		{"stopped", "21000000", feed(os.ErrClosed), "", 0},
		{"watchdog off", "", feed(nil), "", 0},
		{"status", "21000000", feedWithStatus(true), "STATUS=up\nWATCHDOG=1", 3},
		{"status with a long timeout", "90000000", feedWithStatus(true), "STATUS=up\nWATCHDOG=1", 2},
		{"status with the watchdog off", "", feedWithStatus(true), "STATUS=up", 2},
		{"status of a stuck daemon", "21000000", feedWithStatus(false), "", 0},
	} {
		got := watchdogMessages(t, c.usec, 25*time.Second, c.feed)
		if want := slices.Repeat([]string{c.message}, c.count); !slices.Equal(got, want) {
			t.Errorf("%s: systemd received %q, want %q", c.name, got, want)
		}
	}
}

func TestWatchdogWithoutSystemdReturnsAtOnce(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	t.Setenv("WATCHDOG_USEC", "soon")
	w, err := NewWatchdog(slog.Default())
	if errors.Unwrap(err) == nil || w.Timeout() != 0 {
		t.Errorf("malformed settings give the timeout %v and the error %v", w.Timeout(), err)
	}
	w.Feed(t.Context(), nil)
	if err := w.FeedWithStatus(t.Context(), nil); err != nil {
		t.Error(err)
	}
}

func TestWatchdogIsFedDuringAStartUnlessThatHangs(t *testing.T) {
	for took, want := range map[time.Duration]int{time.Second: 1, 150 * time.Second: 2, time.Hour: 3} {
		got := watchdogMessages(t, "360000000", 2*time.Hour, func(ctx context.Context, w Watchdog) {
			stop := FeedWatchdogWhileStarting(ctx, w.log)
			time.Sleep(took)
			stop()
			<-ctx.Done()
		})
		if len(got) != want {
			t.Errorf("a start of %v: got %q, want %d keep-alives", took, got, want)
		}
	}
}
