package saru

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/internal/base/printable"
	"saru/internal/config"
	"saru/internal/daemon/control"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/api/remote"
	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/routedmode"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
)

var errNothingToFreeze = errors.New(`in mode "routed" saru plans no moves, so there is nothing to freeze`)

// hasOnly reports whether all shares match. A command goes to all shares, and is refused only if it
// means nothing to any of them.
func (p *process) hasOnly(matches func(*settings.Share) bool) bool {
	return !slices.ContainsFunc(p.shares, func(sh *share) bool { return !matches(sh.settings()) })
}

func (rs *runningShare) addRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /explain", rs.serveExplain)
	mux.HandleFunc("GET /buckets", rs.serveBuckets)
	mux.HandleFunc("GET /events", rs.events.Serve)
	mux.HandleFunc("POST /weight", rs.serveWeight)
	mux.HandleFunc("POST /forget", func(w http.ResponseWriter, r *http.Request) { rs.share.forgetNode(w, r, &rs.events) })
	mux.HandleFunc("/directors/{name}/{route}", rs.directors.ProxyToDirector)
	for path, command := range map[string]func(context.Context) error{
		"/drain":   rs.mode.Drain,
		"/undrain": rs.mode.Undrain,
		"/freeze": func(ctx context.Context) error {
			if rs.process.hasOnly(func(s *settings.Share) bool { return s.Mode.IsRouted() && !s.ElectsOwner() }) {
				return errNothingToFreeze
			}
			return rs.engine.WithCore(ctx, func(c *membership.Core, now time.Duration) { c.Freeze(now, true) })
		},
		"/unfreeze": func(ctx context.Context) error {
			return rs.engine.WithCore(ctx, func(c *membership.Core, now time.Duration) { c.Freeze(now, false) })
		},
	} {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
			writeResult(w, struct{}{}, command(r.Context()))
		})
	}
}

func (rs *runningShare) serveWeight(w http.ResponseWriter, r *http.Request) {
	var body api.SetWeightRequest
	if rs.process.hasOnly(func(s *settings.Share) bool { return s.Mode.IsRouted() }) {
		http.Error(w, routedmode.ErrRoutersDivide.Error(), http.StatusBadRequest)
	} else if decodeBody(w, r, &body) {
		writeResult(w, struct{}{}, rs.setWeight(r.Context(), body.Weight))
	}
}

// setWeight changes this node's weight until saru restarts, or a reload changes
// cluster.weight.
func (rs *runningShare) setWeight(ctx context.Context, weight int) error {
	if weight < 1 || weight > partition.MaxWeight {
		return config.Invalidf("weight %d: use 1 to %d; 'saru drain' gives the share away", weight, partition.MaxWeight)
	}
	if err := rs.engine.SetWeight(ctx, weight); err != nil {
		return err
	}
	rs.gossip.SetWeight(weight)
	text := fmt.Sprintf("the weight of this node is %d", weight)
	rs.log.Info(text)
	rs.events.Add(eventlog.Event{Kind: eventlog.KindSettings, Code: eventlog.CodeWeight, Weight: weight, Text: text})
	return nil
}

func (rs *runningShare) moveToDirector(ctx context.Context, director string) error {
	return rs.engine.MoveToDirector(ctx, director)
}

// serveExplain answers GET /explain.
func (rs *runningShare) serveExplain(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	f, err := partition.ParseFlow(q.Get("proto"), q.Get("client"), q.Get("vip"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	e, err := rs.mode.ExplainFlow(ctx, f)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	control.WriteJSON(w, e)
}

// serveBuckets answers GET /buckets.
func (rs *runningShare) serveBuckets(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	b, err := rs.mode.BucketStatus(ctx)
	writeResult(w, b, err)
}

// serveClients answers with the handshake.Summary of all shares.
func (p *process) serveClients(w http.ResponseWriter, _ *http.Request) {
	all := handshake.Summary{CountByAddr: map[netip.Addr]int{}}
	for _, sh := range p.shares {
		if rs := sh.loadRunningShare(); rs != nil {
			summary := rs.handshakes.Findings().Summary
			maps.Copy(all.CountByAddr, summary.CountByAddr)
			all.FailsClients = all.FailsClients || summary.FailsClients
		}
	}
	writeResult(w, all, nil)
}

// handleRemoteRequest serves another director's request by repeating it at the local control
// socket, as a local operator would. /resources, /report and /addresses are answered directly,
// because only directors ask for them.
func (rs *runningShare) handleRemoteRequest(ctx context.Context, r *remote.Request) ([]byte, error) {
	if r.Resource == "/resources" {
		return strconv.AppendBool(nil, rs.notifier.ClaimsResources()), nil
	}
	if r.Resource == "/report" {
		return rs.reports.EncodedOwnReport(), nil
	}
	if r.Resource == "/addresses" {
		return rs.addressLists.EncodeReport()
	}
	if r.IsCommand() {
		command, _, _ := strings.Cut(r.Resource[1:], "?")
		rs.log.Info("command from another director", "command", command, "from", r.From)
		rs.events.Add(eventlog.Event{
			Kind: eventlog.KindOperatorCommand, Code: eventlog.Code(command), Subject: fmt.Sprintf("%.64s", printable.Line(r.From, '?')),
			Text: fmt.Sprintf("%s was requested from %.64q", command, r.From),
		})
	}
	answer, err := rs.share.controlClient().Do(ctx, r.Method, r.Resource, strings.NewReader(r.Body))
	if err != nil {
		return nil, err
	}
	defer answer.Close()
	return io.ReadAll(io.LimitReader(answer, remote.MaxAnswerBytes+1))
}
