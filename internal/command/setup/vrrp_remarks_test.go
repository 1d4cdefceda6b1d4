package setup

import (
	"net/netip"
	"strings"
	"testing"
)

// A BACKUP of keepalived accepts a MASTER of its own priority, whatever the states in the files.
func TestFailbackIsNamedAsNewForEqualPriorities(t *testing.T) {
	for _, c := range []struct {
		lines            string
		isRunning, holds bool
		want             bool
	}{
		{"state MASTER\npriority 150", false, false, true},
		{"state MASTER\npriority 150", true, true, true},
		{"state BACKUP\npriority 150", false, false, true},
		{"state BACKUP\npriority 150", true, false, true},
		{"state BACKUP\npriority 150\npreempt_delay 5", true, true, true},
		{"state BACKUP\npriority 150\nnopreempt", true, true, false},
		{"state MASTER\npriority 255", false, false, false},
	} {
		m := newMachine(fakeDisk{})
		if m.runsKeepalived = c.isRunning; c.holds {
			m.addresses = append(m.addresses, interfaceAddr{netip.MustParsePrefix("10.9.0.110/32"), "eth0"})
		}
		_, remarks := convertKeepalived(t, m, Request{}, formatInstance("A", "10.9.0.110", c.lines))
		if strings.Contains(remarks, "too, keepalived left the addresses where they were") != c.want || strings.Contains(remarks, taskPrefix) {
			t.Errorf("%+v:\n%s", c, remarks)
		}
	}
}

func TestSyncDaemonWithoutRealServersIsNamedAsNotTaken(t *testing.T) {
	instance := formatInstance("A", "10.9.0.100", "state MASTER", "virtual_router_id 5", "lvs_sync_daemon_interface eth0")
	for text, want := range map[string]bool{instance: true, instance + virtualServer: false, formatInstance("A", "10.9.0.100"): false} {
		if _, remarks := convertKeepalived(t, newMachine(fakeDisk{}), Request{}, text); strings.Contains(remarks, "sync daemon is not taken") != want {
			t.Errorf("%s\n%s", text, remarks)
		}
	}
}
