package saru

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"saru/internal/control"
	"saru/internal/eventlog"
	"saru/internal/saru/remote"
)

// serveDirector passes a request for /directors/{name}/... on to that director.
func (d *daemon) serveDirector(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, remote.MaxBody))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	req := &remote.Request{From: d.settings.Node, To: r.PathValue("name"), Method: r.Method, Resource: "/" + r.PathValue("route"), Body: string(body)}
	if r.URL.RawQuery != "" {
		req.Resource += "?" + r.URL.RawQuery
	}
	answer, err := d.askDirector(r.Context(), req)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	_, _ = w.Write(answer) // fails only if the client has gone
}

func (d *daemon) askDirector(ctx context.Context, r *remote.Request) ([]byte, error) {
	if r.To == d.settings.Node {
		return d.answerDirector(ctx, r)
	}
	return d.turns.Do(ctx, r, func() ([]byte, error) {
		c, err := d.gossip.Dial(ctx, r.To)
		if err != nil {
			return nil, err
		}
		return remote.Ask(ctx, c, d.settings, r)
	})
}

// answerDirectors serves other directors' requests until ctx ends.
func (d *daemon) answerDirectors(ctx context.Context) error {
	var serving sync.WaitGroup
	defer serving.Wait()
	for {
		select {
		case c := <-d.gossip.Requests():
			serving.Go(func() { d.remote.Serve(ctx, c) })
		case <-ctx.Done():
			return nil
		}
	}
}

// answerDirector makes a request at the control socket, as a local operator would. Only
// directors ask for /resources.
func (d *daemon) answerDirector(ctx context.Context, r *remote.Request) ([]byte, error) {
	if r.Resource == "/resources" {
		return strconv.AppendBool(nil, d.notifier.Claims()), nil
	}
	if r.IsCommand() {
		command, _, _ := strings.Cut(r.Resource[1:], "?")
		d.log.Info("command from another director", "command", command, "from", r.From)
		d.events.Note(eventlog.Command, "%s was requested from %.64q", command, r.From)
	}
	answer, err := control.NewClient(d.settings.Socket).Do(ctx, r.Method, r.Resource, strings.NewReader(r.Body))
	if err != nil {
		return nil, err
	}
	defer answer.Close()
	return io.ReadAll(io.LimitReader(answer, remote.MaxAnswer+1))
}
