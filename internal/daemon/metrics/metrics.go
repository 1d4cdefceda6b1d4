// Package metrics serves a daemon's metrics to Prometheus.
//
// What must hold: the metrics are the numbers of "status", read at each scrape; nothing is
// counted a second time for them. Any user of the machine may scrape, so all scrapes together
// take only a small part of one processor.
package metrics

import (
	"context"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// A Sink collects the samples of one scrape.
type Sink struct {
	ctx        context.Context
	namePrefix string
	out        chan<- prometheus.Metric
}

// Context ends when the scrape is cancelled.
func (s *Sink) Context() context.Context { return s.ctx }

// Gauge adds a sample that can go up and down. labels alternates between the name of a label
// and its value. All samples of one metric must have the same label names.
func (s *Sink) Gauge(name, help string, v float64, labels ...string) {
	s.addSample(prometheus.GaugeValue, name, help, v, labels)
}

// Counter adds a sample that only grows while the daemon runs. Its name ends with _total.
func (s *Sink) Counter(name, help string, v uint64, labels ...string) {
	s.addSample(prometheus.CounterValue, name, help, float64(v), labels)
}

// Flag adds a gauge that is 1 for true and 0 for false.
func (s *Sink) Flag(name, help string, yes bool, labels ...string) {
	v := 0.0
	if yes {
		v = 1
	}
	s.Gauge(name, help, v, labels...)
}

func (s *Sink) addSample(kind prometheus.ValueType, name, help string, v float64, labels []string) {
	var names, values []string
	for i := 0; i+1 < len(labels); i += 2 {
		names, values = append(names, labels[i]), append(values, strings.ToValidUTF8(labels[i+1], "?"))
	}
	desc := prometheus.NewDesc(s.namePrefix+"_"+name, help, names, nil)
	m, err := prometheus.NewConstMetric(desc, kind, v, values...)
	if err != nil {
		m = prometheus.NewInvalidMetric(desc, err)
	}
	s.out <- m
}

// A collector is the prometheus.Collector of one scrape. It gets all samples from write.
type collector struct {
	ctx          context.Context
	namePrefix   string
	writeSamples func(*Sink) error
}

// Describe declares no metrics in advance, because the labels depend on the cluster.
func (c collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(out chan<- prometheus.Metric) {
	if err := c.writeSamples(&Sink{c.ctx, c.namePrefix, out}); err != nil {
		out <- prometheus.NewInvalidMetric(prometheus.NewInvalidDesc(err), err)
	}
}

// Handler serves GET /metrics with the samples of write. Each name gets prefix and an
// underscore.
func Handler(prefix string, write func(*Sink) error) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		reg := prometheus.NewRegistry()
		reg.MustRegister(collector{r.Context(), prefix, write})
		promhttp.HandlerFor(reg, promhttp.HandlerOpts{}).ServeHTTP(w, r)
	})
	return mux
}
