package lanwatch

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/ifcheck"
	"saru/internal/saru/settings"
)

const subnetCheckInterval = 3 * time.Second

// WatchSubnets reports the directors that are behind a router, until ctx ends. It is for the modes
// in which all directors must get the frames of one LAN.
func (w *Watcher) WatchSubnets(ctx context.Context, device string, mode settings.Mode) error {
	checker := ifcheck.Checker{Device: device}
	var suspects []netip.Addr
	var last fault.Fault
	for task.AwaitNextPeriod(ctx, subnetCheckInterval) {
		snap, err := w.Engine.Snapshot(ctx)
		if err != nil {
			return nil // The call fails only when ctx has ended.
		}
		// A dead director answers nothing either.
		nameByAddr, gossiped := map[netip.Addr]string{}, w.Gossip.Members()
		for _, m := range snap.Members[1:] {
			if p, isKnown := gossiped[m.Name]; isKnown && m.Heard && m.Role == "director" {
				nameByAddr[p.Addr.Addr()] = m.Name
			}
		}
		behind, err := checker.FindHostsBehindRouter(ctx, slices.Collect(maps.Keys(nameByAddr)))
		if err != nil {
			continue // The interface is gone or down, which another detector reports.
		}
		var names []string
		for _, a := range behind {
			// One lost answer is no fault.
			if slices.Contains(suspects, a) {
				names = append(names, nameByAddr[a])
			}
		}
		f := fault.Fault{Source: fault.SourceSubnets}
		suspects = behind
		if len(names) > 0 {
			f.Impact = "most clients may get nothing"
			f.Remedy = settings.AdviceForSeveralSubnets
			f.Message = fmt.Sprintf("a router is between %s and %s, and mode %s needs all directors on one LAN", device, joinNames(names), mode)
		}
		if f.Message != last.Message {
			last = f
			w.Engine.SetFault(ctx, f)
		}
	}
	return nil
}
