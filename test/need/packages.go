package need

import (
	"os/exec"
	"testing"
)

// Packages declares that the test runs programs of these Debian packages, whose versions
// matter or which "make test" does not install. "make test-long" runs it in throwaway roots
// of Debian 12 and 13 that have them. The test skips where one is not installed.
// It implies Root.
func Packages(t testing.TB, names ...string) {
	t.Helper()
	Root(t)
	for _, name := range names {
		status, err := exec.Command("dpkg-query", "-W", "-f", "${db:Status-Status}", name).Output()
		if err != nil || string(status) != "installed" {
			t.Skipf("needs the Debian package %s", name)
		}
	}
}
