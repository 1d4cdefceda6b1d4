package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/config"
	"saru/internal/daemon/checklist"
	"saru/internal/interdaemon/inherit"
)

func TestSyncdInheritsFromSaru(t *testing.T) {
	const (
		cluster  = "[cluster]\nnode = 'd1'\nkey_file = '/k'\nbind = 'auto'\njoin = ['10.9.0.2', '10.9.0.3:7950', '10.9.0.3']\n[[share]]\n[[share]]\n"
		expect   = "[control]\nexpect = ['syncd']\n"
		both     = "[10.9.0.2:8849 10.9.0.3:8849] from [10.9.0.2 10.9.0.3], /k, d1"
		ownPeers = "[sync]\npeers = ['10.8.0.3']\n"
		released = "[10.8.0.3:8849] from [], /etc/saru/cluster.key, "
		noFile   = "none"
		folder   = "folder"
	)
	for name, c := range map[string]struct{ saru, syncd, want string }{
		"all":                         {cluster + expect, "# nothing\n", both},
		"no directors, not expected":  {cluster, "", both},
		"own port, key and name":      {cluster + expect, "[sync]\ngroup = '239.1.1.1:9'\nkey_file = '/own'\nnode = 'n'", "[10.9.0.2:9 10.9.0.3:9] from [10.9.0.2 10.9.0.3], /own, n"},
		"own peers":                   {cluster + expect, ownPeers, "[10.8.0.3:8849] from [], /k, d1"},
		"multicast":                   {cluster + expect, "[sync]\ninterface = 'eth1'", "[] from [], /k, d1"},
		"join without own address":    {"[cluster]\nbind = '10.9.0.2:7000'\njoin = ['10.9.0.3']", "", "[10.9.0.3:8849 10.9.0.2:8849] from [10.9.0.2], /etc/saru/cluster.key, "},
		"empty join":                  {"[cluster]\nbind = '10.9.0.2'", "", "[10.9.0.2:8849] from [10.9.0.2],"},
		"no bind":                     {"", "", "[127.0.0.1:8849] from [127.0.0.1],"},
		"0.2.0":                       {cluster, ownPeers, released},
		"0.2.0, saru.toml broken":     {cluster + "# expect = ['syncd']\n[", ownPeers, released},
		"0.2.0, saru.toml unreadable": {folder, ownPeers, released},
		"no saru.toml":                {noFile, "", "cluster.join of a saru.toml in the same folder"},
		"unreadable":                  {folder, "", "DIR/saru.toml"},
		"broken":                      {"[cluster]\njoin = [10.9.0.2]\n" + expect, ownPeers, "DIR/saru.toml:2"},
		"wrong type":                  {"[cluster]\njoin = 1\n" + expect, "", "DIR/saru.toml: a key of [cluster]"},
		"wrong address":               {"[cluster]\nbind = 'auto'\njoin = ['d2']", "", `DIR/saru.toml: cluster.join = "d2"`},
		"join without bind":           {"[cluster]\njoin = ['10.9.0.3']", "", "DIR/saru.toml: cluster.bind is not set"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path, saruPath := filepath.Join(dir, "syncd.toml"), filepath.Join(dir, "saru.toml")
			err := os.WriteFile(path, []byte(c.syncd), 0o600)
			if err == nil && c.saru == folder {
				err = os.Mkdir(saruPath, 0o700)
			} else if err == nil && c.saru != noFile {
				err = os.WriteFile(saruPath, []byte(c.saru), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
			s, err := LoadWithoutKeys(path)
			got := strings.ReplaceAll(fmt.Sprint(err), dir, "DIR")
			if err == nil {
				got = fmt.Sprintf("%v from %v, %s, %s", s.UDP.Peers, s.UDP.OwnAddrs, s.KeyFile, s.Node)
			} else if config.ExitStatus(err) != 2 || strings.Contains(got, "\n") {
				t.Errorf("status %d for %q", config.ExitStatus(err), got)
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if name == "own peers" {
				var b strings.Builder
				var l checklist.List
				inherit.ListOrigins(&l, s.Origins)
				l.PrintAll(&b)
				want := "directors      10.8.0.3 (sync.peers in DIR/syncd.toml)\nkey            /k (cluster.key_file in DIR/saru.toml)\nname           d1 (cluster.node in DIR/saru.toml)\n"
				if got := strings.ReplaceAll(b.String(), dir, "DIR"); got != want {
					t.Errorf("the origins are\n%swant\n%s", got, want)
				}
			}
		})
	}
}
