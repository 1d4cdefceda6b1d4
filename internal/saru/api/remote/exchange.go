package remote

import (
	"context"
	"io"
	"net/http"
	"sync"

	"saru/internal/daemon/gossip"
)

// An Exchange sends a share's requests to the other directors, and serves theirs.
type Exchange struct {
	Server
	Gossip *gossip.Node

	queryLimiter QueryLimiter
}

// Get returns a director's answer to a query, such as "/report".
func (x *Exchange) Get(ctx context.Context, director, resource string) ([]byte, error) {
	return x.askDirector(ctx, &Request{From: x.Share.NodeName, To: director, Method: http.MethodGet, Resource: resource})
}

// ProxyToDirector passes a request for /directors/{name}/... on to that director.
func (x *Exchange) ProxyToDirector(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, MaxBodyBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	req := &Request{From: x.Share.NodeName, To: r.PathValue("name"), Method: r.Method, Resource: "/" + r.PathValue("route"), Body: string(body)}
	if r.URL.RawQuery != "" {
		req.Resource += "?" + r.URL.RawQuery
	}
	answer, err := x.askDirector(r.Context(), req)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	_, _ = w.Write(answer) // Writing fails only if the client has gone.
}

// askDirector sends a request to the director r.To, which may be this one, and returns the answer.
func (x *Exchange) askDirector(ctx context.Context, r *Request) ([]byte, error) {
	if r.To == x.Share.NodeName {
		return x.Handle(ctx, r)
	}
	return x.queryLimiter.Do(ctx, r, func() ([]byte, error) {
		c, err := x.Gossip.Dial(ctx, r.To)
		if err != nil {
			return nil, err
		}
		return SendRequest(ctx, c, x.Share, r)
	})
}

// Run serves other directors' requests until ctx ends.
func (x *Exchange) Run(ctx context.Context) error {
	var serving sync.WaitGroup
	defer serving.Wait()
	for {
		select {
		case c := <-x.Gossip.RequestConns():
			serving.Go(func() { x.Serve(ctx, c) })
		case <-ctx.Done():
			return nil
		}
	}
}
