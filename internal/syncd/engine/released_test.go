package engine

import (
	"testing"
	"testing/synctest"

	"saru/internal/metrics"
	"saru/internal/syncd/trace"
	"saru/internal/syncd/view"
	"saru/syncproto/peer/peertest"
	"saru/test/fixture/kerneltest"
	"saru/test/released"
)

func TestReleasedFields(t *testing.T) {
	var all []string
	for name, v := range map[string]any{
		"status": view.Status{}, "conns": view.Conn{}, "trace": trace.Event{}, "barrier": view.Barrier{}, "handshakes": view.Handshakes{}, "resync": view.Resynced{},
	} {
		all = append(all, released.Fields(t, name, v)...)
	}
	released.Keep(t, "fields", all)
}

func TestReleasedMetricsAndRoutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, peertest.New(1), 1, kerneltest.New())
		st := n.Status()
		released.Fill(&st)
		released.Keep(t, "metrics", append(
			released.Metrics(t, metrics.Handler("syncd", n.Scrape)), // with what no status has
			released.Metrics(t, metrics.Handler("syncd", func(s *metrics.Sink) error { st.Scrape(s); return nil }))...,
		))
		released.Routes(t, "routes", n.Handler())
	})
}
