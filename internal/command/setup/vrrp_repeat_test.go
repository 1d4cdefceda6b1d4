package setup

import (
	"strings"
	"testing"
)

func TestOnlyAScriptThatKeepalivedRepeatedIsRepeated(t *testing.T) {
	const master, again = "notify_master /bin/claim\n", "notify_master_rx_lower_pri /bin/claim\n"
	const group = "vrrp_sync_group G {\ngroup {\nA\n}\nnotify_master /bin/promote\n}\n"
	const task = taskPrefix + "notify_master_rx_lower_pri"
	for _, c := range []struct {
		lines, rest, remark string
		repeats             bool
	}{
		{lines: master + again, remark: "every 30s", repeats: true},
		{lines: master},
		{lines: master + "unicast_peer {\n10.9.0.3\n}", remark: "if this script claims"},
		{lines: "notify /bin/claim\nunicast_peer {\n10.9.0.3\n}", remark: "if this script claims"},
		{lines: "notify_backup /bin/demote\nunicast_peer {\n10.9.0.3\n}"},
		{lines: again, remark: task},
		{lines: again + "notify_master /bin/promote", remark: task},
		{lines: master + again, rest: group, remark: task},
	} {
		file, remarks := convertKeepalived(t, newMachine(fakeDisk{}), Request{}, formatInstance("A", "10.9.0.110", c.lines)+c.rest)
		namesKey := strings.Contains(remarks, "notify.repeat")
		if strings.Contains(file, "\nrepeat ") != c.repeats || !strings.Contains(remarks, c.remark) || namesKey != (c.remark != "") {
			t.Errorf("%+v gives\n%s\n%s", c, file, remarks)
		}
	}
}
