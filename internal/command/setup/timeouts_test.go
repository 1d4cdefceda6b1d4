package setup

import (
	"testing"
	"time"
)

func TestConvertedResourcesGetTimeForARecovery(t *testing.T) {
	for _, resource := range []string{"mysql", "Delay::40"} {
		m := newMachine(heartbeatFiles("", "walter 10.9.0.100/24/eth0 "+resource))
		files, _, err := GenerateFiles(t.Context(), m, Request{ConvertFrom: "ha.cf"}, nil, "/etc/saru")
		must(t, err)
		if shares, _ := parseSaruTOML(t, string(files[saruFileName])); shares[0].Notify.Timeout.Std() != 10*time.Minute {
			t.Errorf("%s", files[saruFileName])
		}
	}
}

func TestOnlyAWeightedScriptThatStopsKeepalivedGetsMoreTime(t *testing.T) {
	for lines, want := range map[string]time.Duration{
		"script /etc/keepalived/stops.sh\nweight 2":             30 * time.Second,
		"script \"/bin/probe pkill keepalived\"\nweight -2":     30 * time.Second,
		"script /etc/keepalived/stops.sh\nweight 2\ntimeout 60": time.Minute,
		"script /etc/keepalived/stops.sh\ntimeout 3":            3 * time.Second,
		"script /bin/probe\nweight 2\ntimeout 3":                3 * time.Second,
	} {
		text := "vrrp_script a {\n" + lines + "\n}\n" + formatInstance("A", "10.9.0.110", "track_script {\na\n}")
		file, _ := convertKeepalived(t, newMachine(sampleScripts()), Request{}, text)
		if _, trackers := parseSaruTOML(t, file); trackers[0].Timeout.Std() != want {
			t.Errorf("want a timeout of %v in\n%s", want, file)
		}
	}
}
