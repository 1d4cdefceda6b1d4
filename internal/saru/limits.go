package saru

import "saru/internal/saru/engine"

// limited returns how often strangers met each of saru's
// limits. Each limit has a line here, one in docs/reference.md ("Limits for
// strangers") and one in TestLimits of cmd/saru, which compares the three.
func (d *daemon) limited(e engine.Limited) map[string]uint64 {
	connections, requests := d.metrics.LimitCounts()
	streams, datagrams := d.gossip.Limited()
	var messages uint64
	for _, l := range d.lans() {
		messages += l.Stats().Delayed
	}
	return map[string]uint64{
		"metrics_connections": connections,
		"metrics_requests":    requests,
		"gossip_connections":  streams,
		"gossip_datagrams":    datagrams,
		"claimants":           d.watcher.Claims.Refused(),
		"lan_messages":        messages,
		"start_delay":         e.StartDelay,
		"unknown_senders":     e.UnknownSenders,
		"foreigners":          e.Rejections,
	}
}
