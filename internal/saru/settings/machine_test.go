package settings

import (
	"fmt"
	"testing"

	"saru/internal/config"
)

// saru must not wait for an interface whose name is a typing error that it can see.
func TestImpossibleInterfaceNameIsRefused(t *testing.T) {
	for _, name := range []string{"eth0:1", "eth0 ", "eth0\u00a0", "\u200beth0", "/dev/eth0"} {
		_, err := load(t, fmt.Sprintf("cluster.key_file = 'KEY'\nshare = {addresses = ['10.9.0.100'], interface = %q}", name))
		if config.ExitStatus(err) != config.BadInputStatus {
			t.Errorf("%q: %v, want exit status 2", name, err)
		}
	}
}
