package lan

import (
	"testing"

	"saru/internal/kernel/sysctl"
)

// If real servers and clients are on one LAN, the director must not redirect either to the
// other.
func TestNoRedirectsOptionClearsSendRedirectsSysctl(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		keys := []string{ipv4SysctlPath("all", "send_redirects"), ipv4SysctlPath("eth0", "send_redirects")}
		for _, key := range keys {
			must(t, sysctl.Write(key, "1"))
		}
		want := func(what, value string) {
			t.Helper()
			for _, key := range keys {
				if got, err := sysctl.Read(key); err != nil || got != value {
					t.Errorf("%s: %s is %s, want %s (%v)", what, key, got, value, err)
				}
			}
		}
		cfg := testConfig()
		for _, cfg.NoRedirects = range []bool{false, true} {
			l, err := Open(cfg)
			must(t, err)
			want("open", map[bool]string{false: "1", true: "0"}[cfg.NoRedirects])
			must(t, l.Close())
			want("closed", "1")
		}
	})
}

// log_martians is on if it is set for "all" or for the interface.
func TestLogsMartiansChecksGlobalAndInterfaceSysctl(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		for _, c := range []struct {
			all, in string
			want    bool
		}{{"0", "0", false}, {"1", "0", true}, {"0", "1", true}} {
			must(t, sysctl.Write(ipv4SysctlPath("all", "log_martians"), c.all))
			must(t, sysctl.Write(ipv4SysctlPath("eth0", "log_martians"), c.in))
			if got := LogsMartians("eth0"); got != c.want {
				t.Errorf("all %s, eth0 %s: %v", c.all, c.in, got)
			}
		}
	})
}
