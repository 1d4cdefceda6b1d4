package control

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"go.uber.org/goleak"

	"saru/internal/config"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func startDaemon(t *testing.T, path string) (stop func() error) {
	t.Helper()
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) { WriteJSON(w, map[string]int{"epoch": 7}) })
	mux.HandleFunc("POST /drain", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "the last director cannot drain", http.StatusConflict)
	})
	s, err := Listen("saru", path, mux)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	<-s.Ready()
	return func() error { cancel(); return <-done }
}

func TestPollingClientKeepsOneConnectionForEachRunOfDaemon(t *testing.T) {
	path := filepath.Join(t.TempDir(), "saru.sock")
	c := NewPollingClient(path)
	defer c.Close()
	dials := 0
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		if !info.Reused {
			dials++
		}
	}})
	var v struct{ Epoch int }
	for run := 1; run <= 2; run++ {
		stop := startDaemon(t, path)
		for range 5 {
			if err := c.Get(ctx, "/status", &v); err != nil {
				t.Error(err)
			}
		}
		if err := stop(); err != nil || dials != run {
			t.Errorf("%d connections in %d runs; %v", dials, run, err)
		}
		if err := c.Get(ctx, "/status", &v); !errors.Is(err, ErrNotRunning) {
			t.Errorf("after the stop: %v", err)
		}
	}
}

func TestClientGetsResponsesAndErrorsUntilDaemonStops(t *testing.T) {
	path := filepath.Join(t.TempDir(), "run", "saru.sock")
	stop := startDaemon(t, path)
	st, err := os.Stat(path)
	if err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("socket mode %v, %v; want 0600", st.Mode(), err)
	}
	c := NewClient(path)
	var v struct{ Epoch int }
	if err := c.Get(t.Context(), "/status", &v); err != nil || v.Epoch != 7 {
		t.Errorf("Get = %+v, %v", v, err)
	}
	if err := c.Post(t.Context(), "/drain", nil, nil); err == nil || err.Error() != "the last director cannot drain" {
		t.Errorf("Post: %v, want the daemon's own words", err)
	}
	if err := stop(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket is still there after a clean stop: %v", err)
	}
	if err := c.Get(t.Context(), "/status", &v); !errors.Is(err, ErrNotRunning) {
		t.Errorf("Get without a daemon: %v, want ErrNotRunning", err)
	}
}

func TestSecondDaemonIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "saru.sock")
	stop := startDaemon(t, path)
	_, err := Listen("saru", path, nil)
	if config.ExitStatus(err) != 2 || !strings.Contains(err.Error(), "another saru") {
		t.Errorf("second Listen: %v", err)
	}
	if err := NewClient(path).Get(t.Context(), "/status", &struct{}{}); err != nil {
		t.Errorf("the first daemon no longer answers: %v", err)
	}
	if err := stop(); err != nil {
		t.Error(err)
	}
}

// A mistake in the configuration may name an existing file. Listen must refuse it.
func TestListenDoesNotReplaceRegularFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "saru.toml")
	if err := os.WriteFile(path, []byte("[cluster]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := Listen("saru", path, nil)
	if config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), "no socket") {
		t.Errorf("Listen: %v", err)
	}
	if b, err := os.ReadFile(path); err != nil || string(b) != "[cluster]\n" {
		t.Errorf("the file is %q now, %v", b, err)
	}
}

// Whatever the umask, only the owner can use the socket from the moment it exists.
func TestOnlyOwnerCanAccessSocket(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0))
	path := filepath.Join(t.TempDir(), "saru.sock")
	ln, err := listenOwnerOnly(path)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v; want 0600", st.Mode(), err)
	}
}

func TestStaleSocketIsReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "saru.sock")
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		t.Fatal(err)
	}
	ln.SetUnlinkOnClose(false)
	// This leaves the file behind, as a SIGKILL does.
	ln.Close()
	if err := startDaemon(t, path)(); err != nil {
		t.Error(err)
	}
}

// Of two daemons that start at the same moment, exactly one gets the socket. The other one
// does not remove it.
func TestOnlyOneOfTwoConcurrentListensSucceeds(t *testing.T) {
	path := filepath.Join(t.TempDir(), "saru.sock")
	for range 500 {
		var got [2]*Server
		var wg sync.WaitGroup
		for i := range got {
			wg.Go(func() { got[i], _ = Listen("saru", path, http.NotFoundHandler()) })
		}
		wg.Wait()
		if (got[0] == nil) == (got[1] == nil) {
			t.Fatalf("the socket is the first's: %v, the second's: %v", got[0] != nil, got[1] != nil)
		}
		for _, s := range got {
			if s == nil {
				continue
			}
			if _, err := os.Stat(path); err != nil {
				t.Fatal(err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}
