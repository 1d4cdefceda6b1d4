package settings

import (
	"strings"
	"testing"

	"saru/internal/config"
)

func TestFastPathIsOffUnlessAskedFor(t *testing.T) {
	for keys, want := range map[string]bool{"": false, "fast_path = 'off'": false, "fast_path = 'tc'": true, "fast_path = 'xdp'": true} {
		for _, header := range []string{"[share]; ", "[[share]]; "} {
			cfg, err := readRouted(t, header+routedKeys+keys)
			if err != nil || cfg.Shares[0].HasFastPath() != want {
				t.Errorf("%s%s: %v, want a fast path: %t", header, keys, err, want)
			}
		}
	}
}

func TestFastPathIsRefusedWhereItCannotWork(t *testing.T) {
	const onLAN = "addresses = ['192.0.2.10']; interface = 'none0'; fast_path = 'tc'; "
	for keys, want := range map[string]string{
		routedKeys + "fast_path = 'on'":                   `"off", "tc" or "xdp"`,
		routedKeys + "fast_path = true":                   `"off", "tc" or "xdp"`,
		routedKeys + "fast_path = 'tc'; target = 'local'": "share.target",
		onLAN + "mode = 'forward'; backend = 'nftables'":  "only with backend",
		onLAN + "mode = 'single'":                         "only with backend",
	} {
		if _, err := readRouted(t, "[share]; "+keys); err == nil || config.ExitStatus(err) != 2 || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", keys, err, want)
		}
	}
}
