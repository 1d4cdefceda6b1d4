package lanwatch

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/task"
	"saru/membership"
	"saru/partition/lan"
)

// Directors other than the master resolve the virtual addresses, as clients do. No reply
// means that the request did not reach the master. For example, a switch that snoops MLD
// without a querier drops solicitations.
const (
	askEvery    = 5 * time.Second
	askWithin   = 600 * time.Millisecond
	unansweredN = 2 // questions in a row that make trouble
)

// An arpCheck counts the missing replies for each virtual address.
type arpCheck struct {
	addrs  []netip.Addr
	next   int
	missed map[netip.Addr]int
}

func newARPCheck(vips []netip.Prefix) *arpCheck {
	q := &arpCheck{missed: map[netip.Addr]int{}}
	for _, v := range vips {
		if v.IsSingleIP() {
			q.addrs = append(q.addrs, v.Addr())
		}
	}
	return q
}

// turn returns the next address of each family, round robin.
func (q *arpCheck) turn() (ask []netip.Addr) {
	for i := range q.addrs {
		a := q.addrs[(q.next+i)%len(q.addrs)]
		if !slices.ContainsFunc(ask, func(b netip.Addr) bool { return a.Is4() == b.Is4() }) {
			ask = append(ask, a)
		}
	}
	q.next++
	return ask
}

// answered records the result of one request.
func (q *arpCheck) answered(a netip.Addr, was bool) {
	if was {
		delete(q.missed, a)
	} else {
		q.missed[a]++
	}
}

// findFault describes the first unanswered address. The fault has no message if there is none.
func (q *arpCheck) findFault(speaker string) fault.Fault {
	f := fault.Fault{Source: fault.ARP, Effect: fault.Warn}
	i := slices.IndexFunc(q.addrs, func(a netip.Addr) bool { return q.missed[a] >= unansweredN })
	switch {
	case i < 0:
	case q.addrs[i].Is6():
		f.Message = fmt.Sprintf("no reply to neighbour solicitations for %v from %s: "+
			"does a switch snoop MLD, with no querier on the LAN?", q.addrs[i], speaker)
	default:
		f.Message = fmt.Sprintf("no reply to ARP requests for %v from %s: does a switch drop them (ARP inspection)?", q.addrs[i], speaker)
		f.Remedy = "Let it trust the directors' ports"
	}
	return f
}

// speaker describes the other director that should answer, or returns "".
func (w *Watcher) speaker(s *membership.Snapshot) string {
	for _, m := range s.Members[1:] {
		switch {
		case m.Open == 0 || !m.Heard:
		case w.Single:
			return "the owner " + m.Name
		case m.Name == s.Master:
			return "the master " + m.Name
		}
	}
	return ""
}

// WatchARP resolves the virtual addresses on device until ctx ends.
func (w *Watcher) WatchARP(ctx context.Context, device string, vips []netip.Prefix) error {
	q := newARPCheck(vips)
	if len(q.addrs) == 0 {
		return nil
	}
	for task.Pause(ctx, askEvery) {
		snap, err := w.Engine.Snapshot(ctx)
		if err != nil {
			return nil // only when ctx ended
		}
		speaker := w.speaker(&snap)
		if speaker == "" {
			clear(q.missed)
			w.Engine.SetFault(ctx, fault.Fault{Source: fault.ARP})
			continue
		}
		ask := q.turn()
		found, err := lan.Probe(ctx, device, ask, askWithin)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			continue // no link, and that is known
		}
		for _, a := range ask {
			q.answered(a, found[a] != nil)
		}
		w.Engine.SetFault(ctx, q.findFault(speaker))
	}
	return nil
}
