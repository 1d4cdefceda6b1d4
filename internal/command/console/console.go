package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"embed"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"time"

	"saru/internal/config"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
)

const (
	queryTimeout = 10 * time.Second
	// commandTimeout is longer than any drain.
	commandTimeout = 2 * time.Minute
)

//go:embed page
var pageFiles embed.FS

// A Console shows the daemons of one director. syncd and checkd need not run.
type Console struct {
	Saru          api.Client
	Syncd, Checkd *control.Client

	traffic trafficHistory

	// mu guards history.
	mu      sync.Mutex
	history api.EventHistory
}

// Run serves the page until ctx ends, and prints its address to out. listen is a port, or
// a loopback address with a port.
func (c *Console) Run(ctx context.Context, listen string, out io.Writer) error {
	at, err := parseListenAddress(listen)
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
	ctx, cancel := context.WithCancel(ctx)
	var sampling sync.WaitGroup
	defer sampling.Wait()
	defer cancel()
	sampling.Go(func() { c.sampleTraffic(ctx) })
	return control.NewServer("console", ln, c.handler(token), control.Limits{MaxConns: 64, AcceptsPerSecond: 200, RequestsPerSecond: 100, Timeout: commandTimeout}).Run(ctx)
}

func parseListenAddress(typed string) (string, error) {
	at := typed
	if !strings.Contains(at, ":") {
		at = ":" + at
	}
	host, port, err := net.SplitHostPort(at)
	host = cmp.Or(host, "127.0.0.1")
	if err != nil || !isLoopback(host) || strings.Trim(port, "0123456789") != "" {
		return "", config.Invalidf("--listen %q: use a port, or a loopback address with a port; reach it from elsewhere with 'ssh -L'", typed)
	}
	return net.JoinHostPort(host, port), nil
}

func (c *Console) handler(token string) http.Handler {
	c.history.Feed.Client = c.Saru
	api := http.NewServeMux()
	api.Handle("GET /api/cluster", jsonHandler(queryTimeout, c.getCluster))
	api.Handle("GET /api/events", jsonHandler(queryTimeout, c.getEvents))
	api.Handle("GET /api/changes", jsonHandler(queryTimeout, c.getChanges))
	api.Handle("GET /api/mirror", jsonHandler(queryTimeout, c.getSyncdStatus))
	api.Handle("GET /api/connections", jsonHandler(queryTimeout, c.getConnections))
	api.Handle("GET /api/services", jsonHandler(queryTimeout, c.getServices))
	api.Handle("POST /api/command", http.MaxBytesHandler(jsonHandler(commandTimeout, c.postCommand), 1<<10))
	// Sub fails only for a malformed name.
	files, _ := fs.Sub(pageFiles, "page")
	mux := http.NewServeMux()
	mux.Handle("/api/", requireToken(token, api))
	mux.Handle("/", http.FileServerFS(files))
	return requireSameSite(mux)
}

// jsonHandler serves f's result as JSON, or its error as text.
func jsonHandler(timeout time.Duration, f func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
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

// contentSecurityPolicy allows only the page's own files. Trusted Types without a policy make
// innerHTML and its like throw.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// requireSameSite refuses requests from other sites. It accepts any port, because 'ssh -L' may
// change the port.
func requireSameSite(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		switch origin := r.Header.Get("Origin"); {
		case !isLoopback((&url.URL{Host: r.Host}).Hostname()):
			http.Error(w, "open the console as localhost or 127.0.0.1", http.StatusForbidden)
		case origin != "http://"+r.Host && (origin != "" || r.Method == http.MethodPost):
			http.Error(w, "the request does not come from the console's page", http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func isLoopback(host string) bool {
	addr, _ := netip.ParseAddr(host)
	return host == "localhost" || addr.IsLoopback()
}

func requireToken(token string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, "the token is missing or old; open the whole address that 'saru web' printed", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}
