package settings

import (
	"strings"
	"testing"

	"saru/internal/config"
)

func TestProbedPorts(t *testing.T) {
	for _, c := range []struct {
		ports []int
		ipvs  bool
		says  string
	}{
		{nil, true, ""},
		{[]int{80, 65535}, false, ""},
		{[]int{80}, true, "probes the services in IPVS"},
		{[]int{80, 0}, false, "0 is not a TCP port"},
		{[]int{65536}, false, "65536 is not a TCP port"},
		{make([]int, 17), false, "at most 16"},
	} {
		f, s := &File{Share: ShareSection{Probe: ProbeAct, Ports: c.ports}}, &Share{IPVS: c.ipvs}
		switch err := f.probe(s); {
		case c.says == "" && (err != nil || len(s.Ports) != len(c.ports)):
			t.Errorf("%v: %v, %v", c.ports, s.Ports, err)
		case c.says != "" && (config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), c.says)):
			t.Errorf("%v: %v", c.ports, err)
		}
	}
}
