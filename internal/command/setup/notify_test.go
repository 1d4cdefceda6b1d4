package setup

import (
	"strings"
	"testing"
)

func TestNotifyScriptsRunAsUnderKeepalived(t *testing.T) {
	for script, wantsNote := range map[string]bool{"#!/bin/sh\necho $3\n": false, "#!/bin/sh\necho ${4}\n": true, "#!/bin/sh\nlogger \"$@\"\n": true, "#!/bin/perl\n": true, "": true} {
		text := "vrrp_script s {\nscript /bin/true\nweight 50\n}\n" + formatInstance("A", "10.9.0.110", "priority 101", "track_script {\ns\n}", "notify /n")
		file, remarks := convertKeepalived(t, newMachine(fakeDisk{"/n": script}), Request{}, text)
		shares, _ := parseSaruTOML(t, file)
		if n := shares[0].Notify; n.VRRPPriority != 151 || !n.HasKeepalivedRoles || n.DetachAfter == 0 || strings.Contains(remarks, "fourth argument") != wantsNote {
			t.Errorf("%q: %+v\n%s", script, n, remarks)
		}
	}
}
