package settings

import (
	"strings"
	"testing"

	"saru/internal/config"
)

func TestProbePortsAreValidated(t *testing.T) {
	for _, c := range []struct {
		ports    []int
		ipvs     bool
		wantText string
	}{
		{nil, true, ""},
		{[]int{80, 65535}, false, ""},
		{[]int{80}, true, "probes the services in IPVS"},
		{[]int{80, 0}, false, "0 is not a TCP port"},
		{[]int{65536}, false, "65536 is not a TCP port"},
		{make([]int, 17), false, "at most 16"},
	} {
		f, s := &File{Share: ShareSection{Probe: ProbeAct, ProbePorts: c.ports}}, &Share{IPVS: c.ipvs}
		switch err := f.validateProbe(s); {
		case c.wantText == "" && (err != nil || len(s.ProbePorts) != len(c.ports)):
			t.Errorf("%v: %v, %v", c.ports, s.ProbePorts, err)
		case c.wantText != "" && (config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), c.wantText)):
			t.Errorf("%v: %v", c.ports, err)
		}
	}
}
