package loader

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/interdaemon/inherit"
)

func TestCheckdInheritsFromSaru(t *testing.T) {
	const (
		cluster = "[cluster]\nnode = 'd1'\nkey_file = '/k'\nbind = 'auto'\njoin = ['10.9.0.2', '10.9.0.3:7950']\n"
		expect  = "[control]\nexpect = ['syncd', 'checkd']\n"
		alone   = "[] [] /etc/saru/cluster.key "
	)
	for name, c := range map[string]struct{ saru, format, checkd, want string }{
		"all":                     {cluster + expect, FormatTOML, "#", "[] [10.9.0.2 10.9.0.3] /k d1"},
		"ldirectord.cf":           {cluster + expect, FormatLdirectord, "checktimeout=3\n", "[] [10.9.0.2 10.9.0.3] /k d1"},
		"own peers, key and name": {cluster + expect, FormatTOML, "[cluster]\npeers = '10.8.0.2'\nkey_file = '/own'\nnode = 'n'", "[10.8.0.2] [] /own n"},
		"empty peers":             {cluster + expect, FormatTOML, "[cluster]\npeers = []", "[] [] /k d1"},
		"saru without an address": {expect, FormatTOML, "#", alone},
		"0.2.0":                   {cluster, FormatTOML, "#", alone},
		"only syncd is expected":  {cluster + "[control]\nexpect = ['syncd']\ncheckd = '/run/checkd.sock'\n[", FormatTOML, "#", alone},
		"broken":                  {cluster + "[control]\nexpect = ['checkd'\n", FormatTOML, "#", "/saru.toml:"},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "saru.toml"), []byte(c.saru), 0o600); err != nil {
			t.Fatal(err)
		}
		conf, err := load(c.format, c.checkd)
		if err == nil {
			err = conf.Inherit(inherit.Read(filepath.Join(dir, "f")))
		}
		got := fmt.Sprint(err)
		if err == nil {
			inherited := new(inherit.Values)
			if v := conf.Cluster.InheritedDirectors; v != nil {
				inherited = v
			}
			got = fmt.Sprintf("%v %v %s %s", conf.Cluster.Peers, inherited.Nodes, conf.Cluster.KeyFile, conf.Cluster.Node)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestCheckdThatSaruDoesNotExpectSaysThatItWorksAlone(t *testing.T) {
	const cluster = "[cluster]\nbind = 'auto'\njoin = ['10.9.0.2', '10.9.0.3']\n[control]\n"
	for _, c := range []struct {
		saru, checkd string
		isRemarked   bool
	}{
		{cluster + "expect = ['syncd']", "#", true},
		{cluster + "expect = []", "#", true},
		{cluster + "expect = []", "[cluster]\npeers = []", false},
		{cluster + "expect = []", "[cluster]\npeers = '10.9.0.2'", false},
		{cluster + "expect = ['checkd']", "#", false},
		{cluster, "#", false},
		{"[control]\nexpect = []", "#", false},
	} {
		path := filepath.Join(t.TempDir(), "saru.toml")
		if err := os.WriteFile(path, []byte(c.saru), 0o600); err != nil {
			t.Fatal(err)
		}
		conf, err := load(FormatTOML, c.checkd)
		if err == nil {
			err = conf.Inherit(inherit.Read(path))
		}
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(fmt.Sprint(conf.Remarks), "works alone") != c.isRemarked {
			t.Errorf("%q beside %q: the remarks are %q", c.checkd, c.saru, conf.Remarks)
		}
	}
}
