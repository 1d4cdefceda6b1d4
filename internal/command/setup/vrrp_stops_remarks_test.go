package setup

import (
	"strings"
	"testing"
)

func TestWhatAStopOfKeepalivedNoLongerDoesIsNamed(t *testing.T) {
	for _, c := range []struct {
		check, weight, notify string
		keepsOwner            bool
		instead               string
	}{
		{"/bin/probe pkill keepalived", "-9", "", true, ""},
		{"/bin/probe pkill keepalived", "9", "notify_stop /bin/follow", true, "BACKUP"},
		{"/bin/probe pkill keepalived", "0", "notify /bin/follow", false, "FAULT"},
		{"/bin/probe pkill keepalived", "0", "", false, ""},
		{"/bin/probe web", "-9", "notify_stop /bin/follow", false, ""},
	} {
		text := "vrrp_script a {\nscript \"" + c.check + "\"\nweight " + c.weight + "\n}\n" +
			formatInstance("A", "10.9.0.110", "track_script {\na\n}\n"+c.notify)
		_, remarks := convertAll(t, text, text)
		if strings.Contains(remarks, "fails on all directors") != c.keepsOwner || strings.Contains(remarks, "not for STOP but for "+c.instead) != (c.instead != "") {
			t.Errorf("%+v:\n%s", c, remarks)
		}
	}
}

func TestStopOfKeepalivedThatNowWaitsForFallIsNamed(t *testing.T) {
	for fall, isNamed := range map[string]bool{"1": false, "3": true} {
		text := "vrrp_script a {\nscript \"/bin/probe pkill keepalived\"\nfall " + fall + "\n}\n" + formatInstance("A", "10.9.0.110", "track_script {\na\n}")
		if _, remarks := convertAll(t, text, text); strings.Contains(remarks, "set its fall = 1") != isNamed {
			t.Errorf("fall %s:\n%s", fall, remarks)
		}
	}
}

func TestOtherFailuresOfAScriptThatStopsKeepalivedAreNamed(t *testing.T) {
	text := "vrrp_script a {\nscript /etc/keepalived/stops.sh\nweight -20\n}\n" + formatInstance("A", "10.9.0.110", "nopreempt\ntrack_script {\na\n}")
	if _, remarks := convertAll(t, text, text); !strings.Contains(remarks, "or a run of over 30s, now moves the addresses") {
		t.Error(remarks)
	}
}

func TestMessageAboutKeepalivedIsNoUseOfIt(t *testing.T) {
	text := "vrrp_script a {\nscript /opt/a\nweight 2\n}\n" + formatInstance("A", "10.9.0.110", "track_script {\na\n}\nnotify /opt/a")
	disk := fakeDisk{"d1": text, "/opt/a": "#!/bin/sh\nlogger \"$(date) do not kill keepalived now\"\n"}
	files, remarks, err := GenerateFiles(t.Context(), newMachine(disk), requestFrom(t, "d1", "10.9.0.3=d1"), nil, "/etc/saru")
	must(t, err)
	if all := strings.Join(remarks, "\n") + string(files[saruFileName]); strings.Contains(all, taskPrefix) || strings.Contains(all, `"degrade"`) {
		t.Error(all)
	}
}
