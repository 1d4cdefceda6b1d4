package prober

import (
	"context"
	"sync/atomic"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/host/arp"
)

// sharedQuestionTime is for how long another share's request to the router also settles this one's doubt.
const sharedQuestionTime = 100 * time.Millisecond

// A neighbourMonitor passes the prober's doubts about the clients' LAN to the interface's ARP agent.
type neighbourMonitor struct {
	port *arp.Port
	// mayHaveLostLAN means that other directors are alive, but none of their frames arrives, or
	// that this director's frames may not arrive there.
	mayHaveLostLAN atomic.Bool
	// mayHaveLostRouter means that a probe through a router was lost since the last query.
	mayHaveLostRouter atomic.Bool
	// lanReach holds a proberules.LANReach.
	lanReach atomic.Uint32
}

// currentLANReach reports whether any neighbour answers. If two directors get no reply through
// each other, the one that no neighbour answers has lost the LAN. That decides if one of them only
// cannot send, or is of version 0.2.0. Otherwise they compare their evidence in heartbeats, and do
// not probe each other.
func (n *neighbourMonitor) currentLANReach() proberules.LANReach {
	if !n.mayHaveLostLAN.Load() {
		return proberules.ReachUnknown
	}
	return proberules.LANReach(n.lanReach.Load())
}

// run has the hosts asked while there is a doubt, until ctx ends.
func (n *neighbourMonitor) run(ctx context.Context) {
	for task.AwaitNextPeriod(ctx, arp.AnswerTimeout) {
		if n.mayHaveLostRouter.Swap(false) {
			n.port.AskRouters(ctx, sharedQuestionTime)
		}
		if n.mayHaveLostLAN.Load() {
			n.surveyLAN(ctx)
		}
	}
}

// surveyLAN keeps lanReach current while the LAN may be lost.
func (n *neighbourMonitor) surveyLAN(ctx context.Context) {
	const step = 100 * time.Millisecond
	defer n.lanReach.Store(uint32(proberules.ReachUnknown))
	n.port.ListHosts()
	for start := time.Now(); n.mayHaveLostLAN.Load() && ctx.Err() == nil; task.Pause(ctx, step) {
		if n.port.Survey(start) != arp.Nobody {
			n.lanReach.Store(uint32(proberules.HearsLANHosts))
		} else if time.Since(start) >= arp.AnswerTimeout {
			n.lanReach.Store(uint32(proberules.HearsNoLANHost))
		}
	}
}
