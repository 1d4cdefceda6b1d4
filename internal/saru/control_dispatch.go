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
	"saru/internal/daemon/control"
	"saru/internal/daemon/metrics"
	"saru/internal/interdaemon/ownership"
	"saru/internal/saru/api"
	"saru/internal/saru/mode"
	"saru/internal/saru/routedmode"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
)

const (
	// queryTimeout bounds how long a query or a scrape waits for the engine.
	queryTimeout = 3 * time.Second
	// otherShareQueryTimeout bounds the wait for another share's answer.
	otherShareQueryTimeout = 2 * time.Second
	// maxRequestBody bounds the body of a command, in bytes.
	maxRequestBody = 4 << 10
)

// A waitingOrRunningShare answers the control socket's requests for one share. It is a
// waitingShare or a runningShare.
type waitingOrRunningShare interface {
	// status returns the share's own status, without the process's fields and the other shares.
	status(ctx context.Context) (*api.Status, error)
	// ownershipReport lists, for syncd, the share's buckets that this director serves.
	ownershipReport(ctx context.Context) (*ownership.Report, error)
	// moveToDirector moves a share that has a single owner to another director.
	moveToDirector(ctx context.Context, director string) error
	// addRoutes registers the routes that the dispatcher itself does not serve.
	addRoutes(mux *http.ServeMux)
}

// A dispatcher serves one share's control socket and metrics. The first share has the
// configured socket and port, so its dispatcher answers for all shares of the process. The dispatcher
// of any other share answers for that share alone.
type dispatcher struct {
	process       *process
	ownShare      *share
	ownShareState waitingOrRunningShare
	// otherShares lists the other shares that this dispatcher answers for.
	otherShares []*share
}

// newDispatcher returns the dispatcher for sh's control socket, while sh is in the given state.
func (p *process) newDispatcher(sh *share, state waitingOrRunningShare) *dispatcher {
	d := &dispatcher{process: p, ownShare: sh, ownShareState: state}
	if sh == p.shares[0] {
		d.otherShares = p.shares[1:]
	}
	return d
}

// handler returns the handler of the control socket.
func (d *dispatcher) handler() http.Handler {
	own := http.NewServeMux()
	own.HandleFunc("GET /status", d.serveStatus)
	own.HandleFunc("GET /ownership", d.serveOwnership)
	d.ownShareState.addRoutes(own)

	mux := http.NewServeMux()
	mux.HandleFunc("GET /clients", d.process.serveClients)
	mux.HandleFunc("POST /move", d.serveMove)
	mux.HandleFunc("POST /syncd-stop", d.serveSyncdStop)
	mux.HandleFunc("POST /reload", d.process.serveReload)
	mux.HandleFunc("GET "+control.LoadedFileRoute, func(w http.ResponseWriter, _ *http.Request) {
		cfg := d.ownShare.acceptedConfig.Load()
		control.WriteJSON(w, control.LoadedFile{Path: cfg.Path, Text: cfg.Text})
	})
	// By this answer 'saru push' tells the daemon from one of 0.2.0, which has no such route.
	mux.HandleFunc("GET /reload", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "use POST", http.StatusMethodNotAllowed)
	})
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { d.dispatchToShares(own, w, r) })
	return mux
}

// metricsHandler returns the handler of the metrics port.
func (d *dispatcher) metricsHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", metrics.Handler("saru", d.writeMetrics))
	mux.HandleFunc("GET /fit", d.serveFit)
	return mux
}

// dispatchToShares passes a request to the shares that it concerns. A command goes to all
// shares. A query for events or buckets, or about a flow, goes to the share that it names. Everything else
// goes to own, the handler of the dispatcher's own share.
func (d *dispatcher) dispatchToShares(own http.Handler, w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPost && len(d.otherShares) > 0 && !strings.HasPrefix(r.URL.Path, "/directors/") {
		d.postToAllShares(own, w, r)
		return
	}
	namesShare := r.URL.Path == "/events" || r.URL.Path == "/buckets"
	if id, err := strconv.Atoi(r.URL.Query().Get("share")); err == nil && namesShare && id != d.ownShare.id {
		// A share that this node lacks has no events.
		if sh := d.shareByID(id); sh != nil {
			proxyToShare(w, r, sh)
		}
		return
	}
	if r.URL.Path == "/explain" {
		if sh := d.otherShareWithVIP(r.URL.Query().Get("vip")); sh != nil {
			proxyToShare(w, r, sh)
			return
		}
	}
	own.ServeHTTP(w, r)
}

// shareByID returns the share with that id if this dispatcher answers for it, or nil.
func (d *dispatcher) shareByID(id int) *share {
	if id == d.ownShare.id {
		return d.ownShare
	}
	for _, sh := range d.otherShares {
		if sh.id == id {
			return sh
		}
	}
	return nil
}

// otherShareWithVIP returns the share among d.otherShares that has the virtual address in
// text, or nil. text may include a port.
func (d *dispatcher) otherShareWithVIP(text string) *share {
	vip, err := netip.ParseAddr(text)
	if withPort, perr := netip.ParseAddrPort(text); perr == nil {
		vip, err = withPort.Addr(), nil
	}
	if err != nil {
		return nil
	}
	for _, sh := range d.otherShares {
		if sh.settings().IsVIP(vip) {
			return sh
		}
	}
	return nil
}

// status returns the status of the process and of all shares that this dispatcher answers for.
func (d *dispatcher) status(ctx context.Context) (*api.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	st, err := d.ownShareState.status(ctx)
	if err != nil {
		return nil, err
	}
	d.process.addStatus(st)
	d.addShareSummaries(ctx, st)
	return st, nil
}

// addShareSummaries fills in st.Shares, and extends the verdict to all shares. A share that does
// not answer has the state "unknown".
func (d *dispatcher) addShareSummaries(ctx context.Context, st *api.Status) {
	st.Shares = []api.ShareSummary{st.ShareSummary()}
	verdicts := []verdict.ShareVerdict{{ID: st.Share.ID, Verdict: st.ClusterVerdict()}}
	ctx, cancel := context.WithTimeout(ctx, otherShareQueryTimeout)
	defer cancel()
	for _, sh := range d.otherShares {
		var other api.Status
		if err := sh.controlClient().Get(ctx, "/status", &other); err != nil {
			addresses := settings.VIPTexts(sh.settings().VIPs)
			other = api.Status{Node: st.Node, State: api.StateUnknown, StateReason: err.Error(), Share: api.ShareStatus{ID: sh.id, VIPs: addresses}}
			other.Verdict = api.DecideWithoutEngine(&other, "no answer")
		}
		st.Shares = append(st.Shares, other.ShareSummary())
		st.Notify.AddFaults(sh.id, other.Notify)
		verdicts = append(verdicts, verdict.ShareVerdict{ID: sh.id, Verdict: other.ClusterVerdict()})
	}
	st.Verdict = verdict.Combine(verdicts)
}

func (d *dispatcher) serveStatus(w http.ResponseWriter, r *http.Request) {
	st, err := d.status(r.Context())
	if err == nil && r.URL.Query().Has("connections") {
		st.OpenConns = d.process.countOpenConns(st)
	}
	writeResult(w, st, err)
}

// writeMetrics writes the status as metrics.
func (d *dispatcher) writeMetrics(sink *metrics.Sink) error {
	st, err := d.status(sink.Context())
	if err != nil {
		return err
	}
	st.Scrape(sink)
	return nil
}

// serveMove answers POST /move, which names its share in the body.
func (d *dispatcher) serveMove(w http.ResponseWriter, r *http.Request) {
	var m api.MoveRequest
	if !decodeBody(w, r, &m) {
		return
	}
	err := d.moveShare(r.Context(), m)
	if config.ExitStatus(err) == config.BadInputStatus {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	writeResult(w, struct{}{}, err)
}

func (d *dispatcher) moveShare(ctx context.Context, m api.MoveRequest) error {
	sh := d.shareByID(m.ShareID)
	if sh == nil {
		return config.Invalidf("share %d: no such share; 'saru status' lists the shares", m.ShareID)
	}
	switch s := sh.settings(); {
	case !s.HasShare():
		return config.Invalidf("%v; run 'saru move' on a director", mode.ErrNoShare)
	case !s.ElectsOwner() && s.Mode.IsRouted():
		return config.Invalidf("share %d: in mode %q the routers divide the clients; use 'saru drain', or elect a director with share.prefer", s.ID, s.Mode)
	case !s.ElectsOwner():
		return config.Invalidf("share %d: in mode %q all directors serve; use 'saru drain' or 'saru weight'", s.ID, s.Mode)
	case sh != d.ownShare:
		return control.MarkBadRequestAsInvalid(sh.controlClient().Post(ctx, "/move", m, nil))
	}
	return d.ownShareState.moveToDirector(ctx, m.ToDirector)
}

// postToAllShares sends a command to all shares at once. An error of the dispatcher's own share takes
// precedence over the errors of the others.
func (d *dispatcher) postToAllShares(own http.Handler, w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBody))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var g errgroup.Group
	for _, sh := range d.otherShares {
		g.Go(func() error {
			answer, err := sh.controlClient().Do(r.Context(), r.Method, r.URL.Path, bytes.NewReader(body))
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
	ctx, cancel := context.WithTimeout(r.Context(), otherShareQueryTimeout)
	defer cancel()
	answer, err := sh.controlClient().Do(ctx, r.Method, r.URL.RequestURI(), nil)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer answer.Close()
	w.Header().Set("Content-Type", "application/json")
	_, _ = io.Copy(w, answer)
}

// controlClient returns a client of the share's control socket.
func (sh *share) controlClient() *control.Client {
	return control.NewClient(sh.settings().ControlSocket)
}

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

// serveFit answers GET /fit for the routed shares.
func (d *dispatcher) serveFit(w http.ResponseWriter, r *http.Request) {
	modeByShare := map[int]*routedmode.Mode{}
	for _, sh := range append([]*share{d.ownShare}, d.otherShares...) {
		if sh.settings().HasRoutes() {
			modeByShare[sh.id] = sh.routed.Load()
		}
	}
	routedmode.ServeFit(w, r, modeByShare)
}
