package settings

import (
	"strings"
	"testing"

	"saru/internal/config"
)

func TestModeSpreadRefusesWhatCannotWork(t *testing.T) {
	for keys, want := range map[string]string{
		"mode = 'spread'; next_hops = ['10.9.0.101', ' 10.9.0.102 ']; backend = 'auto'; fast_path = 'tc'": "",
		"next_hops = ['10.9.0.101']":                                `set share.mode = "spread"`,
		"mode = 'spread'; prefer = ['d1']":                          "share.prefer",
		"mode = 'spread'; mac = '02:00:00:00:00:01'":                "share.mac",
		"mode = 'spread'; inside.address = '192.168.6.1'":           "LVS-NAT",
		"mode = 'spread'; full_nat = true":                          "share.full_nat",
		"mode = 'spread'; backend = 'bpf'":                          "has no filter",
		"mode = 'spread'; backend = 'auto'; xdp = true":             "has no filter",
		"mode = 'spread'; buckets = 64":                             "share.buckets",
		"mode = 'spread'; next_hops = ['10.9.0.101/24']":            "without a prefix length",
		"mode = 'spread'; next_hops = ['10.9.0.101', '10.9.0.101']": "twice",
		"mode = 'spread'; next_hops = ['10.9.0.100']":               "share.addresses too",
		"mode = 'spread'; next_hops = ['2001:db8::1']":              "this family",
	} {
		_, err := readRouted(t, "[share]; addresses = ['10.9.0.100']; interface = 'none0'; "+keys)
		if (err == nil) != (want == "") || err != nil && (config.ExitStatus(err) != 2 || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", keys, err, want)
		}
	}
}
