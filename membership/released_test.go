package membership

import (
	"fmt"
	"testing"

	"saru/test/lib/released"
)

// Directors of this version and of the newest release are one cluster.
func TestClusterWorksWithReleasedNodes(t *testing.T) {
	released.RunMixedVersionTest(t, "sim,released")
}

// The heartbeats' exported fields are compared in internal/saru. These are the others.
func TestReleasedHeartbeatsKeepTheirAppendedFields(t *testing.T) {
	var all []string
	for i, plain := range released.OpenDatagrams(t, released.Newest.Version+"/heartbeats", "heartbeat") {
		m, err := Decode(plain)
		if err != nil {
			t.Fatalf("datagram %d: %v", i+1, err)
		}
		h, isHeartbeat := m.(*Heartbeat)
		if !isHeartbeat {
			continue
		}
		all = append(all, fmt.Sprintf("%02d has more flags %#x, the standing %d %d %d, and the addressless shapes %x %x %x",
			i+1, h.moreFlags, h.standing.reachesPingNode, h.standing.clientRecency, h.standing.ownedSeconds,
			h.addressless.current, h.addressless.base, h.addressless.next))
		if p := h.priority; p != (priorityReport{}) {
			all = append(all, fmt.Sprintf("%02d has the priority %d, %d failed weights, and failback %t", i+1, p.value, p.failedWeights, p.preempts))
		}
	}
	released.CheckOffered(t, released.Newest.Version+"/contents", all)
}
