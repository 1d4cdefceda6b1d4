package install

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// The tests in this file do what the notes of init tell the operator to do.

const (
	plainInit = "saru init --address 10.9.0.100:80 --peers 10.9.0.2,10.9.0.3 --sticky"
	// routedInit needs newRoutedInitHosts.
	routedInit = "saru init --address 192.168.6.100:80 --interface eth0 --peers 10.9.0.2,10.9.0.3 --sticky"

	importCommandPattern = `running there: (saru init --export .*?--force(?: --start)?'?)`
)

// newRoutedInitHosts returns two machines whose eth1 is in the network 192.168.6.0/24.
func newRoutedInitHosts(t *testing.T) (l sarulab.SSHHosts, d1, d2 *sarulab.Node) {
	need.Long(t)
	l, d1, d2, _ = newInitHosts(t)
	l.AddBridge("br1")
	l.PlugInside(d1.NS, "eth1", "in1", "192.168.6.2")
	l.PlugInside(d2.NS, "eth1", "in2", "192.168.6.3")
	return l, d1, d2
}

// findAdvice runs a command that must succeed, and returns what the pattern's group matches in its output.
func findAdvice(l sarulab.SSHHosts, n *sarulab.Node, command, pattern string) string {
	l.Helper()
	l.Expect(n, command+" >/run/out", 0)
	out := sarulab.WrappedLinePattern.ReplaceAllString(l.Read(n, "/run/out"), " ")
	found := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if found == nil {
		l.Fatalf("want %q in:\n%s", pattern, out)
	}
	return found[1]
}

// runImportCommand runs the remedy for a wrong key on from, and starts the director to as
// systemctl would.
func runImportCommand(l sarulab.SSHHosts, from, to *sarulab.Node, command string) {
	l.Helper()
	stop := "exit 0"
	if to.Cmd != nil {
		stop = fmt.Sprintf("kill %d; while test -e /proc/%[1]d/exe; do sleep 0.1; done; exit 0", to.Cmd.Process.Pid)
	}
	// The start fails, or init would wait for the daemon.
	l.Install(to, "../bin/systemctl", `if test "$*" = "stop saru.target"; then `+stop+`; fi; exit 1`)
	l.Expect(from, command, 1, `^wrote +/etc/saru/cluster.key`, "systemctl enable --now saru.target")
	if to.Cmd != nil {
		to.Wait()
	}
	l.StartDaemons(to)
	to.Backend = ""
}

func TestInitKeyTaskWorksWithARoutedAddress(t *testing.T) {
	l, d1, d2 := newRoutedInitHosts(t)
	l.Expect(d1, routedInit, 0)
	startAfterInit(l, d1, "saru")
	l.AwaitBuckets("one serves", l.SharedBy(1))
	runImportCommand(l, d1, d2, findAdvice(l, d2, routedInit+" --start", "TO DO: .*"+importCommandPattern))
	l.AwaitBuckets("both serve", l.SharedBy(2))
}

func TestInitForceStopsOnlyAtANewWrongInterface(t *testing.T) {
	l, d1, d2 := newRoutedInitHosts(t)
	l.Expect(d1, routedInit, 0, "on eth0; mode forward")
	l.Expect(d1, routedInit+" --force", 0, "on eth0; mode forward")
	l.ExpectNoChange(d1, routedInit+" --address 192.168.6.101:80 --force", 2, "192.168.6.101 is in the network .*--ignore interface")

	l.Expect(d2, routedInit+" --force", 2, "nothing was written: 192.168.6.100 is in the network")
}

// newHostsWithStrayDirector returns a serving d1, and a d2 that runs with a key of its own, as it does
// after a reboot. task is the command of the TO DO that d2 got before.
func newHostsWithStrayDirector(t *testing.T) (l sarulab.SSHHosts, d1, d2 *sarulab.Node, task string) {
	need.Long(t)
	l, d1, d2, _ = newInitHosts(t)
	l.Expect(d1, plainInit, 0)
	startAfterInit(l, d1, "saru")
	l.AwaitBuckets("one serves", l.SharedBy(1))
	task = findAdvice(l, d2, plainInit+" --start", "TO DO: .*?"+importCommandPattern)
	startAfterInit(l, d2, "saru")
	l.Eventually("d2 runs", func() string {
		if _, err := d2.Status(); err != nil {
			return err.Error()
		}
		return ""
	})
	return l, d1, d2, task
}

func TestInitKeyTaskWorksOnADirectorThatRunsWithItsOwnKey(t *testing.T) {
	l, d1, d2, task := newHostsWithStrayDirector(t)
	if remedy := findAdvice(l, d2, "saru check", importCommandPattern); remedy != task {
		t.Errorf("saru check advises %q, and init %q", remedy, task)
	}
	runImportCommand(l, d1, d2, task)
	l.AwaitBuckets("both serve", l.SharedBy(2))
}

func TestInitGivesAServingDirectorNoKeyTask(t *testing.T) {
	l, d1, _, _ := newHostsWithStrayDirector(t)
	// The start fails, or init would wait for the second director.
	l.Install(d1, "../bin/systemctl", "exit 1")
	// --force takes the lab's lease out of the file.
	for _, flags := range []string{" --force --start", " --start"} {
		l.Expect(d1, plainInit+flags+" >/run/out", 1, "systemctl enable --now saru.target")
		l.Expect(d1, "cat /run/out; ! grep -E 'TO DO|NOT STARTED|10.9.0.2 .systemctl' /run/out", 0, "WARNING +10.9.0.3 runs with another key; this director serves")
	}
	// The daemon does not serve the cluster that these flags describe.
	l.ExpectNoChange(d1, plainInit+" --name other --force", 2, "--ignore key")
	l.Expect(d1, plainInit+" --name other --dry_run >/run/out; cat /run/out; ! grep 'systemctl' /run/out", 0, "TO DO")
}

func TestRemedyOfAServingDirectorBringsItsKeyToAStrayOne(t *testing.T) {
	l, d1, d2, _ := newHostsWithStrayDirector(t)
	remedy := findAdvice(l, d1, "saru check", `OTHER is the director with the wrong ones.*Run on the right one: (saru init --export .*')`)
	runImportCommand(l, d1, d2, strings.Replace(remedy, "OTHER", "10.9.0.3", 1))
	l.AwaitBuckets("both serve", l.SharedBy(2))
}

func TestInitTaskLeadsToTheFilesOfTheCorrectLine(t *testing.T) {
	l, d1, d2 := newRoutedInitHosts(t)
	const correctLine = plainInit + " --interface eth0"
	l.Expect(d2, correctLine, 0, "on eth0; mode forward")
	for mistake, pattern := range map[string]string{
		plainInit + " --interface eth1":                `TO DO: .*with that --interface, and with (.*?--force)`,
		strings.Replace(plainInit, ":80", "/24:80", 1): `TO DO: .*only the address is taken.*and add (.*?--force)`,
	} {
		l.Must(os.RemoveAll(l.Path(d1, "/etc/saru")))
		flags := findAdvice(l, d1, mistake, pattern)
		if again := findAdvice(l, d1, mistake, pattern); again != flags {
			t.Errorf("%s advises %q, and then %q", mistake, flags, again)
		}
		l.Expect(d1, correctLine+" "+flags, 0)
		if got, want := l.Read(d1, "/etc/saru/saru.toml"), l.Read(d2, "/etc/saru/saru.toml"); got != want {
			t.Errorf("%s and its task give\n%s\nwant\n%s", mistake, got, want)
		}
	}
}
