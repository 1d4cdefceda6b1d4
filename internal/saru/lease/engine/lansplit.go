package engine

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/internal/kernel/nl"
	"saru/membership"
)

// isOnInterface reports whether an interface is known to have an address. If the clients' LAN has
// cluster.bind, then every heartbeat shows that the LAN is not split.
func isOnInterface(a netip.Addr, device string) bool {
	ifi, err := nl.InterfaceByName(device)
	if err != nil {
		return false
	}
	c, err := nl.Dial()
	if err != nil {
		return false
	}
	defer c.Close()
	addrs, err := c.Addrs(ifi.Index)
	return err == nil && slices.ContainsFunc(addrs, func(own nl.Addr) bool { return own.Addr() == a })
}

// mayBeUnableToSend reports whether all frames arrive at this director, the first of members,
// while some are missing at a peer. They may be this director's.
func mayBeUnableToSend(members []membership.MemberInfo) bool {
	return members[0].LAN.Evidence == membership.NoFramesMissing && slices.ContainsFunc(members[1:], func(m membership.MemberInfo) bool {
		return m.Heard && m.LAN.Evidence != membership.NoFramesMissing && m.LAN.Evidence != membership.HearsAllDirectors
	})
}

// LANEvidenceNeeded returns a channel that gets a value when some director's frames have gone
// missing. The receiver must then call ReportLANEvidence until they are back.
func (e *Engine) LANEvidenceNeeded() <-chan struct{} { return e.lanEvidenceNeeded }

// publishNeedForLANEvidence serves LANEvidenceNeeded, at the end of each turn.
func (e *Engine) publishNeedForLANEvidence() {
	needs := e.core.NeedsLANEvidence()
	if needs && !e.neededLANEvidence {
		task.Wake(e.lanEvidenceNeeded)
	}
	e.neededLANEvidence = needs
}

// ReportLANEvidence passes on whom this director hears on the clients' LAN. It returns the
// members, beginning with this director, and the MACs of all directors that were ever heard.
func (e *Engine) ReportLANEvidence(ctx context.Context, evidence membership.LANEvidence, clientHost netip.Addr) ([]membership.MemberInfo, [][6]byte, error) {
	var macs [][6]byte
	members, err := queryEngine(ctx, e, func(now time.Duration) []membership.MemberInfo {
		e.core.SetLANEvidence(now, evidence, clientHost)
		members := e.core.Snapshot(now).Members
		for i := range members {
			macs = append(macs, e.macOf(&members[i]))
		}
		return members
	})
	if err != nil {
		return nil, nil, err
	}
	return members, macs, nil
}
