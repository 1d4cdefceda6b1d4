package syncd

import "saru/internal/metrics"

// scrape exports the status as metrics, and how often strangers hit a limit.
// docs/reference.md ("Limits for strangers") lists each limit, and TestLimits
// compares the two. Discards are already counted in drops_total.
func (d *daemon) scrape(s *metrics.Sink) error {
	connections, requests := d.metrics.Limited()
	for limit, n := range map[string]uint64{
		"metrics_connections": connections,
		"metrics_requests":    requests,
		"start_delay":         d.engine.DelayedStarts(),
	} {
		s.Counter("limited_total", "Times that strangers met a limit.", n, "limit", limit)
	}
	return d.engine.Scrape(s)
}
