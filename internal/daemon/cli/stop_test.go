package cli

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"saru/internal/config"
)

func TestSignalEndsDaemonThatWaitsForItsConfiguration(t *testing.T) {
	defer func(args []string, log *slog.Logger) { os.Args = args; slog.SetDefault(log) }(os.Args, slog.Default())
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		pipe := filepath.Join(t.TempDir(), "pipe")
		if err := syscall.Mkfifo(pipe, 0o600); err != nil {
			t.Fatal(err)
		}
		p := Program{Name: "test", Run: func(_ context.Context, _ *slog.Logger, f *Flags, _ func()) error {
			return config.Load(f.ConfigPath, new(struct{}))
		}}
		os.Args = []string{"test", "--config=" + pipe, "--log_facility", "-"}
		root, status := p.DaemonCommand(new(Flags)), make(chan int)
		root.SetArgs(os.Args[1:])
		go func() { status <- Main(root) }()
		// Opening returns when the daemon has opened the pipe too.
		writer, err := os.OpenFile(pipe, os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		if err := syscall.Kill(os.Getpid(), signal); err != nil {
			t.Fatal(err)
		}
		if got := <-status; got != 0 {
			t.Errorf("%v: exit status %d", signal, got)
		}
		writer.Close()
	}
}
