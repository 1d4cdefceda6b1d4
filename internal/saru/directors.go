package saru

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"saru/internal/base/printable"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api/remote"
)

// proxyToDirector passes a request for /directors/{name}/... on to that director.
func (rs *runningShare) proxyToDirector(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, remote.MaxBodyBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	req := &remote.Request{From: rs.startSettings.NodeName, To: r.PathValue("name"), Method: r.Method, Resource: "/" + r.PathValue("route"), Body: string(body)}
	if r.URL.RawQuery != "" {
		req.Resource += "?" + r.URL.RawQuery
	}
	answer, err := rs.askDirector(r.Context(), req)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	_, _ = w.Write(answer) // Writing fails only if the client has gone.
}

// askDirector sends a request to the director r.To, which may be this one, and returns the answer.
func (rs *runningShare) askDirector(ctx context.Context, r *remote.Request) ([]byte, error) {
	if r.To == rs.startSettings.NodeName {
		return rs.handleRemoteRequest(ctx, r)
	}
	return rs.queryLimiter.Do(ctx, r, func() ([]byte, error) {
		c, err := rs.gossip.Dial(ctx, r.To)
		if err != nil {
			return nil, err
		}
		return remote.SendRequest(ctx, c, rs.startSettings, r)
	})
}

// serveRemoteRequests serves other directors' requests until ctx ends.
func (rs *runningShare) serveRemoteRequests(ctx context.Context) error {
	var serving sync.WaitGroup
	defer serving.Wait()
	for {
		select {
		case c := <-rs.gossip.RequestConns():
			serving.Go(func() { rs.remoteServer.Serve(ctx, c) })
		case <-ctx.Done():
			return nil
		}
	}
}

// handleRemoteRequest serves another director's request by repeating it at the local control
// socket, as a local operator would. /resources, /report and /addresses are answered directly,
// because only directors ask for them.
func (rs *runningShare) handleRemoteRequest(ctx context.Context, r *remote.Request) ([]byte, error) {
	if r.Resource == "/resources" {
		return strconv.AppendBool(nil, rs.notifier.ClaimsResources()), nil
	}
	if r.Resource == "/report" {
		return rs.reports.encodedOwnReport(), nil
	}
	if r.Resource == "/addresses" {
		return rs.encodeAddressReport()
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
