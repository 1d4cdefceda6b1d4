package cli

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/daemon/program"
)

func TestDaemonSurvivesClosedLogPipe(t *testing.T) {
	const child = "SARU_TEST_LOG_READER"
	if os.Getenv(child) != "" {
		var f Flags
		p := &Program{Name: "daemon", Run: func(_ context.Context, log *slog.Logger, _ *Flags, ready func()) error {
			ready()
			log.Info("nobody reads this")
			return nil
		}}
		root := p.DaemonCommand(&f)
		root.SetArgs([]string{"--log_facility", "-"})
		fmt.Println("ended with", Main(root))
		return
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	r.Close()
	defer w.Close()
	cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$", "-test.count=1")
	cmd.Env = append(os.Environ(), child+"=1", "NOTIFY_SOCKET=")
	cmd.Stderr = w
	out, err := cmd.Output()
	if err != nil || !bytes.Contains(out, []byte("ended with 0")) {
		t.Errorf("%v: %s", err, out)
	}
}

// runDaemon calls run as the body of a daemon in a process of its own, and returns the
// output and the log of that process. In that process it does not return.
func runDaemon(t *testing.T, run func(context.Context)) string {
	const child = "SARU_TEST_DAEMON"
	if os.Getenv(child) != "" {
		p := &Program{Name: "daemon", Run: func(ctx context.Context, _ *slog.Logger, _ *Flags, _ func()) error {
			run(ctx)
			return nil
		}}
		root := p.DaemonCommand(new(Flags))
		root.SetArgs([]string{"--log_facility", "-"})
		os.Exit(Main(root))
	}
	cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), child+"=1", "NOTIFY_SOCKET=")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

// A script's "while ...; do echo; done | head -1" ends only by SIGPIPE. A daemon that a notify
// script has started must not die of it when saru, which reads its output, restarts.
func TestOnlyNotifyScriptsIgnoreSIGPIPE(t *testing.T) {
	args := []string{"sh", "-c", "kill -PIPE $$"}
	got := runDaemon(t, func(ctx context.Context) {
		for _, c := range []program.Command{{Args: args}, {Args: args, ThroughShell: true}, {Args: args, ThroughShell: true, KeepChildren: true}} {
			_, err := c.Run(ctx)
			fmt.Println(err)
		}
	})
	if want := "signal: broken pipe\nsignal: broken pipe\n<nil>\n"; got != want {
		t.Errorf("the programs ended with %q, want %q", got, want)
	}
}

// The server answers HEAD with a body. Each run of a check would add a line to the log.
func TestHTTP2ProtocolErrorsAreLoggedOnlyAtDebugLevel(t *testing.T) {
	const (
		settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
		status   = "\x00\x00\x01\x01\x04\x00\x00\x00\x01\x88"
		data     = "\x00\x00\x02\x00\x01\x00\x00\x00\x01OK"
	)
	got := runDaemon(t, func(ctx context.Context) {
		client, server := net.Pipe()
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			io.Copy(io.Discard, server)
		}()
		transport := &http.Transport{Protocols: new(http.Protocols)}
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return client, nil }
		transport.Protocols.SetUnencryptedHTTP2(true)
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() {
			go func() {
				io.WriteString(server, settings+status+data)
				io.WriteString(server, settings) // the client has handled the rest when it reads this
				server.Close()
			}()
		}})
		request, _ := http.NewRequestWithContext(ctx, http.MethodHead, "http://www.test/", nil)
		transport.RoundTrip(request)
		<-ended
		log.Print("another library")
	})
	if strings.Count(got, "\n") != 1 || !strings.Contains(got, `level=INFO msg="another library"`) {
		t.Errorf("the log has:\n%s", got)
	}
}

func TestFlagNamesAcceptHyphensAndUnderscores(t *testing.T) {
	for _, args := range [][]string{{"--log-facility", "-"}, {"run", "--log-facility=-"}, {"run", "--log_facility=-"}} {
		var f Flags
		p := &Program{Name: "daemon", Run: func(context.Context, *slog.Logger, *Flags, func()) error { return nil }}
		root := p.DaemonCommand(&f)
		root.SetArgs(args)
		if err := root.Execute(); err != nil || f.syslogFacility != "-" {
			t.Errorf("%q: %v, facility %q", args, err, f.syslogFacility)
		}
	}
}

// A second Ctrl-C ends a program that is slow to stop. A second SIGTERM does not.
func TestSecondSIGINTKillsButSecondSIGTERMDoesNot(t *testing.T) {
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
		cmd := exec.CommandContext(ctx, "/proc/self/exe", "-test.run=^"+t.Name()+"$")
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
