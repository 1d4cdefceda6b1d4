package engine

import (
	"bytes"
	"net"
	"slices"
	"time"

	"saru/membership"
)

// YieldToSuccessor closes a director that hears nothing on share.interface, if another director has
// claimed an address with mac on a further LAN. Both would answer the hosts there otherwise.
// isKnownOwner means that a sealed frame has named mac. YieldToSuccessor never blocks.
func (e *Engine) YieldToSuccessor(mac net.HardwareAddr, isKnownOwner bool) {
	e.tryQueueCall(func(now time.Duration) {
		if !e.core.HearsNothing() || !e.AnswersForVIPs() {
			return
		}
		isGateway := slices.ContainsFunc(e.core.Snapshot(now).Members[1:], func(m membership.MemberInfo) bool {
			return bytes.Equal(m.MACs.Inside[:], mac)
		})
		if isKnownOwner || isGateway {
			e.core.Fence(now)
		}
	})
}
