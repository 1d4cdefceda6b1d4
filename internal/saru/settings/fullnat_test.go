package settings

import (
	"strings"
	"testing"

	"saru/internal/config"
)

func TestFullNATIsRefusedInOneLineWhereItCannotWork(t *testing.T) {
	const onLAN = "addresses = ['10.9.0.100']; interface = 'none0'; "
	for keys, want := range map[string]string{
		routedKeys:                 `share.mode = "single"`,
		onLAN + "mode = 'flood'":   `share.mode = "single"`,
		onLAN + "mode = 'forward'": `share.mode = "single"`,

		onLAN + "mode = 'single'; target = 'local'":                         "share.target",
		onLAN + "mode = 'single'; backend = 'bpf'":                          "share.backend",
		"addresses = ['10.9.7.0/28']; interface = 'none0'; mode = 'single'": "a single address",
	} {
		_, err := readRouted(t, "[share]; full_nat = true; "+keys)
		if config.ExitStatus(err) != 2 || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v, want %q", keys, err, want)
		}
	}
}
