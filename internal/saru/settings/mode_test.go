package settings

import (
	"net"
	"strings"
	"testing"

	"saru/internal/config"
)

func TestKeyThatDoesNotFitModeIsRefused(t *testing.T) {
	for keys, want := range map[string]string{
		"mode = 'single'; prefer = ['d1', 'lb@10.9.0.3']; failback = false; backend = 'bpf'": "",
		"mode = 'auto'; mac = '02:00:00:00:00:01'":                                           "",
		"mode = 'forward'; mac = '02:00:00:00:00:01'; backend = 'nfqueue'":                   "share.mac",
		"backend = 'nfqueue'":                               "",
		"mode = 'vrrp'":                                     `"single", "routed" or "spread"`,
		"prefer = ['d1']":                                   "share.prefer",
		"mode = 'forward'; failback = false":                "share.failback",
		"mode = 'single'; prefer = ['d1', 'd1']":            "twice",
		"mode = 'single'; prefer = ['d1, d2']":              "without spaces",
		"mode = 'single'; mac = '02:00:00:00:00:01'":        "share.mac",
		"mode = 'single'; inside.mac = '02:00:00:00:00:01'": "share.inside.mac",
		"mode = 'single'; backend = 'bpf'; xdp = true":      "share.xdp",
	} {
		f := DefaultFile()
		if err := config.Parse("saru.toml", "[share]\n"+strings.ReplaceAll(keys, "; ", "\n"), &f); err != nil {
			t.Fatal(err)
		}
		_, err := f.Validate()
		if (err == nil) != (want == "") || err != nil && (config.ExitStatus(err) != 2 || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", keys, err, want)
		}
	}
}

// Directors work together exactly if their modes allow it, whatever their own MACs.
func TestOnlyCompatibleModesHaveSamePlanHash(t *testing.T) {
	shape := func(s Share) uint64 { return s.Shape() }
	single, forward := shape(Share{Mode: ModeSingle}), shape(Share{Mode: ModeForward})
	if single == forward || single == shape(Share{}) {
		t.Error("mode single has the shape of another mode")
	}
	own := net.HardwareAddr{2, 0, 0, 0, 0, 1}
	if single != shape(Share{Mode: ModeSingle, MAC: own}) || forward != shape(Share{Mode: ModeForward, MAC: own}) {
		t.Error("the shape depends on the own MAC")
	}
}
