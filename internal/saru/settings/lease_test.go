package settings

import (
	"fmt"
	"strings"
	"testing"

	"saru/internal/config"
)

func TestAutoLeaseKeysAreValidated(t *testing.T) {
	if kernelHZ() < assumedHZ {
		t.Skip("this kernel's timers are too coarse")
	}
	for keys, want := range map[string]string{
		"lease = 'auto'":                      "300ms, or [60ms 90ms 120ms 180ms]",
		"lease = 'auto'; max_lease = '1s'":    "1s, or [200ms 300ms 400ms 600ms]",
		"lease = '1s'":                        "1s, or []",
		"lease = 1000000000":                  "1s, or []",
		"lease = 'auto'; max_lease = '100ms'": "use 300ms to 10s",
		"lease = 'auto'; profile = 'fast'":    "remove one",
		"max_lease = '1s'":                    "only with",
		"lease = 'auto'; trust_ping = true":   "cluster.ping",
		"lease = 'auto'; trust_ping = true; [cluster]; ping = ['10.9.0.1']": "300ms, or [60ms",
		"lease = 'AUTO'":   `or "auto"`,
		"lease = ['auto']": "a duration",
	} {
		f := DefaultFile()
		err := config.Parse("saru.toml", "[timing]\n"+strings.ReplaceAll(keys, "; ", "\n"), &f)
		var s Share
		if err == nil {
			err = f.validateLease(&s)
		}
		got := fmt.Sprintf("%v, or %v", s.Lease, s.ShortLeases)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %q", keys, got, want)
		}
	}
}
