package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"embed"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"saru/internal/config"
	"saru/internal/control"
	"saru/internal/saru/api"
	"saru/internal/web"
)

const (
	questionWithin = 10 * time.Second
	commandWithin  = 2 * time.Minute // longer than any drain
)

//go:embed page
var page embed.FS

// A Console shows the daemons of one director. syncd and checkd need not run.
type Console struct {
	Saru          api.Client
	Syncd, Checkd *control.Client

	mu     sync.Mutex
	feed   api.Feed
	recent []api.Event // oldest first
}

// Run serves the page until ctx ends, and prints its address to out. listen is a port, or
// a loopback address with a port.
func (c *Console) Run(ctx context.Context, listen string, out io.Writer) error {
	at, err := listenAddress(listen)
	if err != nil {
		return err
	}
	st, err := c.Saru.Status(ctx, "")
	if err != nil {
		return err
	}
	ln, err := net.Listen("tcp", at)
	if err != nil {
		return config.Invalidf("--listen %q: %v; choose another port, or 0 for any", listen, err)
	}
	token := rand.Text()
	fmt.Fprintf(out, "The console of cluster %s runs until Ctrl-C. Its address is its password:\n\n  http://%v/#%s\n\n", st.Cluster, ln.Addr(), token)
	fmt.Fprintf(out, "From another machine, first run: ssh -NL %d:%v %s\n", ln.Addr().(*net.TCPAddr).Port, ln.Addr(), st.Members[0].Addr)
	return web.NewServer("console", ln, c.handler(token), web.Limits{MaxConns: 64, AcceptsPerSecond: 200, RequestsPerSecond: 100, Timeout: commandWithin}).Run(ctx)
}

func listenAddress(typed string) (string, error) {
	at := typed
	if !strings.Contains(at, ":") {
		at = ":" + at
	}
	host, port, err := net.SplitHostPort(at)
	if host = cmp.Or(host, "127.0.0.1"); err != nil || !isLoopback(host) || strings.Trim(port, "0123456789") != "" {
		return "", config.Invalidf("--listen %q: use a port, or a loopback address with a port; reach it from elsewhere with 'ssh -L'", typed)
	}
	return net.JoinHostPort(host, port), nil
}

func (c *Console) handler(token string) http.Handler {
	c.feed.Client = c.Saru
	api := http.NewServeMux()
	api.Handle("GET /api/cluster", answer(questionWithin, c.cluster))
	api.Handle("GET /api/events", answer(questionWithin, c.events))
	api.Handle("GET /api/mirror", answer(questionWithin, c.mirror))
	api.Handle("GET /api/connections", answer(questionWithin, c.connections))
	api.Handle("GET /api/services", answer(questionWithin, c.services))
	api.Handle("POST /api/command", http.MaxBytesHandler(answer(commandWithin, c.command), 1<<10))
	files, _ := fs.Sub(page, "page") // fails only for a malformed name
	mux := http.NewServeMux()
	mux.Handle("/api/", withToken(token, api))
	mux.Handle("/", http.FileServerFS(files))
	return sameSite(mux)
}

// answer serves f's result as JSON, or its error as text.
func answer(within time.Duration, f func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), within)
		defer cancel()
		switch v, err := f(r.WithContext(ctx)); {
		case err == nil:
			control.WriteJSON(w, v)
		case config.ExitStatus(err) == 2:
			http.Error(w, err.Error(), http.StatusBadRequest)
		default:
			http.Error(w, err.Error(), http.StatusBadGateway)
		}
	}
}
