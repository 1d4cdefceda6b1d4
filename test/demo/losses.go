package demo

import (
	"context"
	"fmt"
	"slices"
	"time"

	"saru/test/traffic"
)

// explainLosses prints the lost flows but for the first known, each with its entries
// in the directors' IPVS. It returns how many are known now.
func (r *run) explainLosses(ctx context.Context, known int) int {
	var flows []traffic.Flow
	if r.client.Get(ctx, "/flows", &flows) != nil {
		return known
	}
	flows = slices.DeleteFunc(flows, func(f traffic.Flow) bool { return f.Lost == "" })
	slices.SortFunc(flows, func(a, b traffic.Flow) int { return a.Ended.Compare(b.Ended) })
	entries := map[string][]string{} // by client
	for _, d := range r.lab.Directors {
		conns, _ := d.ConnTable() // a director without power has none
		for _, c := range conns {
			entries[c.Client.String()] = append(entries[c.Client.String()], fmt.Sprint(d.Name, " ", c.Dest, " ", c.State))
		}
	}
	at := func(t time.Time) float64 { return t.Sub(r.report.Start).Seconds() }
	for _, f := range flows[known:] {
		r.say("  lost: a %s from %s: %s; opened at %.1f s, %d bytes until %.1f s; in IPVS: %q",
			f.Kind, f.Local, f.Lost, at(f.Opened), f.Bytes, at(f.Progress), entries[f.Local])
	}
	return len(flows)
}
