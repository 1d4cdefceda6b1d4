package saru

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/config"
	"saru/internal/control"
	"saru/internal/metrics"
	"saru/internal/ownership"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
)

const (
	// queryTimeout bounds how long a query or a scrape waits for the engine.
	queryTimeout = 3 * time.Second
	// otherShareTimeout bounds the wait for another share's answer.
	otherShareTimeout = 2 * time.Second
	// maxRequestBody bounds the body of a command, in bytes.
	maxRequestBody = 4 << 10
)

// A shareState answers requests for one share: it is a waitingShare or a runningShare.
type shareState interface {
	// status returns the share's own status, without the process's fields and the other shares.
	status(ctx context.Context) (*api.Status, error)
	// ownershipReport lists, for syncd, the share's buckets that this director serves.
	ownershipReport(ctx context.Context) (*ownership.Report, error)
	// moveTo moves a share that has a single owner to another director.
	moveTo(ctx context.Context, director string) error
	// addRoutes registers the routes that the router itself does not serve.
	addRoutes(mux *http.ServeMux)
}

// A router serves one share's control socket and metrics. The first share has the configured
// socket and port, so its router answers for the whole process. The router of any later share
// answers for that share alone.
type router struct {
	process *process
	own     *share
	state   shareState
	// others lists the other shares that this router answers for.
	others []*share
}

// newRouter returns the router for sh's control socket, while sh is in the given state.
func (p *process) newRouter(sh *share, state shareState) *router {
	rt := &router{process: p, own: sh, state: state}
	if sh == p.shares[0] {
		rt.others = p.shares[1:]
	}
	return rt
}

// handler returns the handler of the control socket.
func (rt *router) handler() http.Handler {
	own := http.NewServeMux()
	own.HandleFunc("GET /status", rt.serveStatus)
	own.HandleFunc("GET /ownership", rt.serveOwnership)
	rt.state.addRoutes(own)

	mux := http.NewServeMux()
	mux.HandleFunc("POST /move", rt.serveMove)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { rt.dispatch(own, w, r) })
	return mux
}

// dispatch picks the shares that a request is for. A command goes to all. A query for events
// or about a flow goes to the share that it names. own gets everything else.
func (rt *router) dispatch(own http.Handler, w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPost && len(rt.others) > 0 && !strings.HasPrefix(r.URL.Path, "/directors/") {
		rt.postToAll(own, w, r)
		return
	}
	if id, err := strconv.Atoi(r.URL.Query().Get("share")); err == nil && r.URL.Path == "/events" && id != rt.own.id {
		// A share that this node lacks has no events.
		if sh := rt.shareByID(id); sh != nil {
			proxyToShare(w, r, sh)
		}
		return
	}
	if r.URL.Path == "/explain" {
		if sh := rt.otherShareWithVIP(r.URL.Query().Get("vip")); sh != nil {
			proxyToShare(w, r, sh)
			return
		}
	}
	own.ServeHTTP(w, r)
}

// shareByID returns the share with that id if this router answers for it, or nil.
func (rt *router) shareByID(id int) *share {
	if id == rt.own.id {
		return rt.own
	}
	for _, sh := range rt.others {
		if sh.id == id {
			return sh
		}
	}
	return nil
}

// otherShareWithVIP returns the one of rt.others that has a virtual address, or nil. The
// address may include a port.
func (rt *router) otherShareWithVIP(text string) *share {
	vip, err := netip.ParseAddr(text)
	if withPort, perr := netip.ParseAddrPort(text); perr == nil {
		vip, err = withPort.Addr(), nil
	}
	if err != nil {
		return nil
	}
	for _, sh := range rt.others {
		if sh.settings().IsVIP(vip) {
			return sh
		}
	}
	return nil
}

// status returns the status of the process and of all shares that this router answers for.
func (rt *router) status(ctx context.Context) (*api.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	st, err := rt.state.status(ctx)
	if err != nil {
		return nil, err
	}
	rt.process.addStatus(st)
	rt.addShareSummaries(ctx, st)
	return st, nil
}

// addShareSummaries fills in st.Shares. A share that does not answer has the state "unknown".
func (rt *router) addShareSummaries(ctx context.Context, st *api.Status) {
	st.Shares = []api.ShareSummary{st.ShareSummary()}
	ctx, cancel := context.WithTimeout(ctx, otherShareTimeout)
	defer cancel()
	for _, sh := range rt.others {
		var other api.Status
		if err := sh.client().Get(ctx, "/status", &other); err != nil {
			addresses := settings.VIPTexts(sh.settings().VIPs)
			other = api.Status{State: "unknown", Why: err.Error(), Share: api.ShareStatus{ID: sh.id, Addresses: addresses}}
		}
		st.Shares = append(st.Shares, other.ShareSummary())
		st.Notify.AddFaults(sh.id, other.Notify)
	}
}

func (rt *router) serveStatus(w http.ResponseWriter, r *http.Request) {
	st, err := rt.status(r.Context())
	writeResult(w, st, err)
}

// scrape writes the status as metrics.
func (rt *router) scrape(sink *metrics.Sink) error {
	st, err := rt.status(sink.Context())
	if err != nil {
		return err
	}
	st.Scrape(sink)
	return nil
}

// serveMove answers POST /move, which names its share in the body.
func (rt *router) serveMove(w http.ResponseWriter, r *http.Request) {
	var m api.Move
	if !decodeBody(w, r, &m) {
		return
	}
	err := rt.move(r.Context(), m)
	if config.ExitStatus(err) == config.BadInputStatus {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	writeResult(w, struct{}{}, err)
}

func (rt *router) move(ctx context.Context, m api.Move) error {
	sh := rt.shareByID(m.Share)
	if sh == nil {
		return config.Invalidf("share %d: no such share; 'saru status' lists the shares", m.Share)
	}
	switch s := sh.settings(); {
	case len(s.VIPs) == 0:
		return config.Invalidf("%v; run 'saru move' on a director", errNoShare)
	case !s.Mode.HasSingleOwner():
		return config.Invalidf("share %d: in mode %q all directors serve; use 'saru drain' or 'saru weight'", s.ID, s.Mode)
	case sh != rt.own:
		return control.AsInvalid(sh.client().Post(ctx, "/move", m, nil))
	}
	return rt.state.moveTo(ctx, m.Director)
}

// postToAll sends a command to all shares at once. An error of the router's own share takes
// precedence over the errors of the others.
func (rt *router) postToAll(own http.Handler, w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBody))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var g errgroup.Group
	for _, sh := range rt.others {
		g.Go(func() error {
			answer, err := sh.client().Do(r.Context(), r.Method, r.URL.Path, bytes.NewReader(body))
			if err != nil {
				return fmt.Errorf("share %d: %w", sh.id, err)
			}
			return answer.Close()
		})
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	ownAnswer := &bufferedResponse{header: http.Header{}, status: http.StatusOK}
	own.ServeHTTP(ownAnswer, r)
	if err := g.Wait(); err != nil && ownAnswer.status == http.StatusOK {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.WriteHeader(ownAnswer.status)
	_, _ = w.Write(ownAnswer.body.Bytes()) // Writing fails only if the client has gone.
}

// A bufferedResponse is an http.ResponseWriter that keeps the response in memory.
type bufferedResponse struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (b *bufferedResponse) Header() http.Header         { return b.header }
func (b *bufferedResponse) WriteHeader(status int)      { b.status = status }
func (b *bufferedResponse) Write(p []byte) (int, error) { return b.body.Write(p) }

// proxyToShare passes a query on to another share's control socket, and copies the answer.
func proxyToShare(w http.ResponseWriter, r *http.Request, sh *share) {
	ctx, cancel := context.WithTimeout(r.Context(), otherShareTimeout)
	defer cancel()
	answer, err := sh.client().Do(ctx, r.Method, r.URL.RequestURI(), nil)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer answer.Close()
	w.Header().Set("Content-Type", "application/json")
	_, _ = io.Copy(w, answer)
}

// client returns a client of the share's control socket.
func (sh *share) client() *control.Client { return control.NewClient(sh.settings().Socket) }

// decodeBody decodes a command's JSON body into v. If that fails, it answers with status 400
// and returns false.
func decodeBody(w http.ResponseWriter, r *http.Request, v any) bool {
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequestBody)).Decode(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
	return err == nil
}

// writeResult answers with v as JSON, or with status 503 if err is not nil.
func writeResult(w http.ResponseWriter, v any, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	control.WriteJSON(w, v)
}
