package lan

import (
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/desired"
	"saru/internal/kernel/sysctl"
)

// A strict reverse path filter is loose while the LAN is open, even if another program makes
// it strict again. A disabled or loose filter is not touched.
func TestStrictRPFilterIsLooseWhileOpen(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		for _, c := range []struct{ all, in, open string }{
			{"0", "1", "2"}, {"1", "0", "2"}, {"1", "1", "2"}, {"0", "0", "0"}, {"2", "1", "1"}, {"1", "2", "2"},
		} {
			all, in := ipv4SysctlPath("all", "rp_filter"), ipv4SysctlPath("eth0", "rp_filter")
			must(t, sysctl.Write(all, c.all))
			must(t, sysctl.Write(in, c.in))
			cfg := testConfig()
			cfg.State = filepath.Join(t.TempDir(), "lan.json")
			l, err := Open(cfg)
			must(t, err)
			if got, err := sysctl.Read(in); err != nil || got != c.open {
				t.Errorf("all %s, eth0 %s: %s while it is open, want %s (%v)", c.all, c.in, got, c.open, err)
			}
			look, err := desired.Reconcile(l)
			if must(t, err); len(look.RepairedDifferences)+len(look.RemainingDifferences) > 0 {
				t.Errorf("all %s, eth0 %s: %+v", c.all, c.in, look)
			}
			if c.open == "2" && c.in != "2" {
				must(t, sysctl.Write(in, "1"))
				look, err := desired.Reconcile(l)
				if must(t, err); len(look.RepairedDifferences) != 1 || !strings.Contains(look.RepairedDifferences[0], "net.ipv4.conf.eth0.rp_filter is strict") {
					t.Errorf("all %s, eth0 %s: %+v", c.all, c.in, look)
				}
			}
			must(t, l.Close())
			if got, err := sysctl.Read(in); err != nil || got != c.in {
				t.Errorf("all %s, eth0 %s: left %s (%v)", c.all, c.in, got, err)
			}
		}
	})
}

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
