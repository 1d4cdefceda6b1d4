package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/spf13/cobra"

	"saru/internal/daemon/control"
)

// A countStatus is a status that says how often it was requested.
type countStatus struct{ Asked int }

func (c *countStatus) Print(w io.Writer) error {
	_, err := fmt.Fprintf(w, "asked %d times\n", c.Asked)
	return err
}

// serveStatus serves a status on a socket until the test ends.
func serveStatus(t *testing.T, before func(asked int)) (socket string) {
	t.Helper()
	socket = filepath.Join(t.TempDir(), "sock")
	var c countStatus
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		c.Asked++
		before(c.Asked)
		if c.Asked == 2 {
			http.Error(w, "busy", http.StatusServiceUnavailable)
			return
		}
		control.WriteJSON(w, &c)
	})
	s, err := control.Listen("test", socket, mux)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		if err := g.Wait(); err != nil {
			t.Error(err)
		}
	})
	<-s.Ready()
	return socket
}

// --watch requests the status until it is interrupted, and does not stop at a failed request.
func TestWatchRepeatsAndSurvivesErrors(t *testing.T) {
	for _, form := range []struct {
		args []string
		want string
	}{
		{[]string{"--watch"}, "asked 1 times\nbusy\nasked 3 times\n"},
		{[]string{"--watch", "--json"}, "{\n  \"Asked\": 1\n}\nbusy\n{\n  \"Asked\": 3\n}\n"},
	} {
		t.Run(strings.Join(form.args, " "), func(t *testing.T) {
			t.Parallel()
			ctx, stop := context.WithCancel(t.Context())
			socket := serveStatus(t, func(asked int) {
				if asked == 4 {
					stop()
				}
			})
			cmd := StatusCommand(new(cobra.Command), func() (*control.Client, error) { return control.NewClient(socket), nil }, func() Response { return new(countStatus) })
			var out bytes.Buffer
			cmd.SetOut(&out)
			cmd.SetArgs(form.args)
			if err := cmd.ExecuteContext(ctx); err != nil {
				t.Error(err)
			}
			if out.String() != form.want {
				t.Errorf("got %q, want %q", out.String(), form.want)
			}
		})
	}
}

func TestSilentSocketNamesTheNextCommand(t *testing.T) {
	dir := t.TempDir()
	for configPath, want := range map[string]string{dir: "'systemctl start syncd'", dir + "/missing.toml": "'saru init'"} {
		if err := NewDaemonClient("syncd", dir+"/s", configPath).Get(t.Context(), "/status", nil); !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}
