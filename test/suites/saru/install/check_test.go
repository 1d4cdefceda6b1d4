package install

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"saru/internal/saru/settings"
	"saru/test/lib/sarulab"
)

func TestCheckCoversTheDaemonsThatTheDirectorHas(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 1, "")
	d := l.Nodes[0]
	l.EditConfig(`join = ["10.9.0.2"]`, `join = ["10.9.0.2", "10.9.0.3"]`)
	l.WriteBesideConfig("checkd.toml", "[[service]]\nlistn = '10.9.0.100:80'")
	// No share needs checkd, so its file is only left over.
	d.CheckOutput("check", 0, `^WARNING +checkd: [^\n]*listn[^\n]*remove[^\n]*\nconfiguration  good: [^\n]*; checked: saru\n`)

	l.EditConfig("[control]", "[control]\nexpect = ['syncd', 'checkd']")
	l.WriteBesideConfig("syncd.toml", "sync.max_delay = 'soon'")
	d.CheckOutput("check --verbose=false", 2, `^PROBLEM +syncd: [^\n]*soon[^\n]*\nPROBLEM +checkd: [^\n]*listn[^\n]*\nshare 1 `)
	d.CheckOutput("check --firewall nft", 2, `^saru: syncd: [^\n]*soon[^\n]*\n$`)

	l.WriteBesideConfig("syncd.toml", "sync.interface = 'eth7'\nsync.key_file = '"+l.Dir+"/key'")
	l.Must(os.Remove(filepath.Join(l.Dir, "checkd.toml")))
	d.CheckOutput("check", 1, `^PROBLEM +syncd: [^\n]*eth7[^\n]*\nWARNING +checkd: control.expect names it.*syncd's peers are not known`)

	// A witness has copies of the files, and none of the daemons.
	l.EditConfig("addresses = [\"10.9.0.100\"]\ninterface = \"eth0\"", "")
	l.EditConfig("[cluster]", "[cluster]\nrole = 'witness'\nquorum = 'majority'\nvoters = ['d1', 'd2', 'd3']")
	d.CheckOutput("check", 0, `checked: saru\n.*\n saru +TCP 7946, UDP 7946-7947 from 10.9.0.2, 10.9.0.3\n multicast +IGMP\n also +[^\n]*cluster.join[^\n]*\n$`)
}

func TestCheckPutsWarningsFirstAndFits80Columns(t *testing.T) {
	t.Parallel()
	l := sarulab.NewFlooded(t, 2)
	l.EditConfig("[share]", "[share]\nmac = '00:00:5e:00:01:07'")
	d := l.Nodes[0]
	exe := sarulab.Program(t)
	for flags, isVerbose := range map[string]bool{" --verbose=false": false, " --verbose": true} {
		out := l.RunIn(d.NS, "env "+sarulab.RunMainEnv+"=1 "+exe+" check --config "+d.Conf+flags)
		for line := range strings.Lines(out) {
			if len(line) > 80 {
				t.Errorf("too long: %s", line)
			}
		}
		if !strings.HasPrefix(out, "WARNING") || !strings.Contains(out, "flooding       unknown") || strings.Contains(out, "nfqueue") != isVerbose || strings.Count(out, "buckets") > 1 {
			t.Errorf("check%s:\n%s", flags, out)
		}
	}
	d.CheckOutput("check --firewall pf", 2, `^[^\n]*use nft, iptables, firewalld or ufw\n$`)
}

func TestCheckWithoutConfigurationPrintsOneLine(t *testing.T) {
	t.Parallel()
	d := sarulab.New(t, 1, "").Nodes[0]
	d.Must(os.WriteFile(d.Conf, nil, 0o600))
	paths := []string{d.Conf, d.Conf + ".gone"}
	if _, err := os.Stat(settings.DefaultPath); err != nil {
		paths = append(paths, settings.DefaultPath)
	}
	for _, path := range paths {
		other := *d
		other.Conf = path
		other.CheckOutput("check", 2, `^saru: [^\n]*\n$`)
		other.CheckOutput("check --firewall ufw", 2, `^saru: [^\n]*\n$`)
	}
}

// Another program may do the work of checkd, and syncd may run with another file.
func TestCheckOnlyWarnsOfTheFilesOfUnexpectedDaemons(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 1, "")
	l.WriteBesideConfig("checkd.toml", "[[service]]\nlistn = '10.9.0.100:80'")
	l.WriteBesideConfig("syncd.toml", "sync.max_delay = 'soon'")
	l.EditConfig(`target = "local"`, `target = "ipvs"`)
	d := l.Nodes[0]
	// On a kernel without IPVS saru itself has a problem.
	out, _ := d.Saru("check")
	if regexp.MustCompile(`PROBLEM +(syncd|checkd)`).MatchString(out) || !regexp.MustCompile(`(?s)WARNING +syncd.*WARNING +checkd.*good: node`).MatchString(out) {
		t.Error(out)
	}
	d.CheckOutput("check --firewall nft", 0, "TO DO: open the ports of syncd.*TO DO: open the ports of checkd")
}

func TestCheckKeepsTheReleasedLinesInAPipe(t *testing.T) {
	t.Parallel()
	sarulab.New(t, 1, "").Nodes[0].CheckOutput("check", 0, `configuration  good: node d1 of cluster lab.*\nnftables       yes\nnfqueue .*\nbpf .*\nIPVS `)
}
