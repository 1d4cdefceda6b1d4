package daemons

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/daemon/control"
)

// Calls that arrive while syncd is busy with an announcement cause one more request, not one
// each.
func TestHalfOpenRequestsAreCoalesced(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "syncd.sock")
	asked, answer := make(chan struct{}, 10), make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("POST /handshakes", func(w http.ResponseWriter, _ *http.Request) {
		asked <- struct{}{}
		<-answer
		control.WriteJSON(w, struct{ Told int }{3})
	})
	server, err := control.Listen("syncd", socket, mux)
	if err != nil {
		t.Fatal(err)
	}
	b := NewBarrierClient(slog.New(slog.DiscardHandler), socket, nil)
	ctx, cancel := context.WithCancel(t.Context())
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return server.Run(ctx) })
	g.Go(func() error { return b.Run(ctx) })
	<-server.Ready()
	b.AnnounceHalfOpenConns()
	<-asked
	for range 5 {
		b.AnnounceHalfOpenConns()
	}
	answer <- struct{}{}
	<-asked
	close(answer)
	b.AnnounceHalfOpenConns()
	<-asked
	cancel()
	if err := g.Wait(); err != nil {
		t.Error(err)
	}
	if len(asked) != 0 {
		t.Errorf("asked %d times more", len(asked))
	}
}

// A barrier is reached when the local syncd confirms it, and is retried while syncd refuses
// it. Without a syncd it is reached at once.
func TestBarrierIsRetriedUntilSyncdConfirms(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "syncd.sock")
	asked := make(chan SyncBarrier, 10)
	reached := make(chan uint64, 10)
	answers := []int{http.StatusNotFound, http.StatusServiceUnavailable, http.StatusOK}
	b := NewBarrierClient(slog.New(slog.DiscardHandler), socket, func(_ context.Context, token uint64) { reached <- token })
	ctx, cancel := context.WithCancel(t.Context())
	g, ctx := errgroup.WithContext(ctx)
	defer func() {
		cancel()
		if err := g.Wait(); err != nil {
			t.Error(err)
		}
	}()
	g.Go(func() error { return b.Run(ctx) })

	b.Request(SyncBarrier{Token: 1, Peer: "d2"})
	if got := <-reached; got != 1 {
		t.Errorf("barrier %d is reached without a syncd", got)
	}

	mux := http.NewServeMux()
	mux.HandleFunc("POST /barrier", func(w http.ResponseWriter, r *http.Request) {
		var q struct {
			Peer   string
			Back   bool
			Others []string
		}
		if err := json.NewDecoder(r.Body).Decode(&q); err != nil {
			t.Error(err)
		}
		asked <- SyncBarrier{Peer: q.Peer, WaitsForPeerToCatchUp: q.Back, OtherDirectors: q.Others}
		w.WriteHeader(answers[min(len(asked), len(answers))-1])
	})
	server, err := control.Listen("syncd", socket, mux)
	if err != nil {
		t.Fatal(err)
	}
	g.Go(func() error { return server.Run(ctx) })
	<-server.Ready()
	start := time.Now()
	b.Request(SyncBarrier{Token: 2, Peer: "d3", WaitsForPeerToCatchUp: true, OtherDirectors: []string{"d2"}})
	if got := <-reached; got != 2 {
		t.Errorf("barrier %d is reached", got)
	}
	if len(asked) != 3 || time.Since(start) < 2*barrierRetryInterval {
		t.Errorf("asked %d times in %v, want three", len(asked), time.Since(start))
	}
	for range len(asked) {
		if q := <-asked; !reflect.DeepEqual(q, SyncBarrier{Peer: "d3", WaitsForPeerToCatchUp: true, OtherDirectors: []string{"d2"}}) {
			t.Errorf("asked for %+v", q)
		}
	}
}
