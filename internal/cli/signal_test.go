package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"
)

// A second Ctrl-C ends a program that is slow to stop. A second SIGTERM does not.
func TestSecondSignal(t *testing.T) {
	const child = "SARU_TEST_SLOW_STOP"
	if os.Getenv(child) != "" {
		root := &cobra.Command{RunE: func(cmd *cobra.Command, _ []string) error {
			fmt.Println("running")
			<-cmd.Context().Done()
			fmt.Println("stopping")
			_, err := io.ReadAll(os.Stdin)
			return err
		}}
		root.SetArgs([]string{})
		Main(root)
		return
	}
	// A background job ignores SIGINT, and its children inherit that unless it has a handler.
	ctx, stop := signal.NotifyContext(t.Context(), syscall.SIGINT)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for sig, want := range map[syscall.Signal]string{syscall.SIGINT: "signal: interrupt", syscall.SIGTERM: "exit status 0"} {
		cmd := exec.CommandContext(ctx, "/proc/self/exe", "-test.run=^TestSecondSignal$")
		cmd.Env = append(os.Environ(), child+"=1")
		in, err := cmd.StdinPipe()
		must(err)
		out, err := cmd.StdoutPipe()
		must(err)
		must(cmd.Start())
		lines := bufio.NewScanner(out)
		for range 2 {
			lines.Scan()
			must(cmd.Process.Signal(sig))
		}
		if sig == syscall.SIGTERM {
			must(in.Close())
		}
		if err := cmd.Wait(); cmd.ProcessState.String() != want {
			t.Errorf("%v twice: %v, want %s", sig, err, want)
		}
	}
}
