package notify

import (
	"testing"
	"time"

	"saru/internal/daemon/eventlog"
)

func TestResourcesKeepRunningWhileFilterIsReplaced(t *testing.T) {
	const started, stopped = "disk /mnt start, server start", "server stop, disk /mnt stop"
	replaced := eventlog.Event{Kind: eventlog.KindPacketFilter}
	simulate(t, diskAndServer, func(m *fakeHost) {
		own := m.startSettings.NodeName
		m.expect(started, taken)
		m.expect("", replaced, lost)
		m.expect("", taken)

		// They stop at once if the share will not come back.
		for _, e := range []eventlog.Event{{Kind: "moved", FromNode: own, ToNode: "d2"}, state(own, "ready", "fenced")} {
			m.expect(stopped, replaced, lost, e)
			m.expect(started, taken)
		}
		m.expect("", replaced, lost)
		time.Sleep(reopenGracePeriod)
		m.expect(stopped)
	})
}
