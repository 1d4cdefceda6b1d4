package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"saru/test/need"
	"saru/test/released"
)

// The tests in this file do what the notes of init tell the operator to do.

const (
	plainInit = "saru init --address 10.9.0.100:80 --peers 10.9.0.2,10.9.0.3"
	// routedInit needs newRoutedInitLab.
	routedInit = "saru init --address 192.168.6.100:80 --interface eth0 --peers 10.9.0.2,10.9.0.3"

	importCommandPattern = `running there: (saru init --export .*?--force(?: --start)?'?)`
)

// newRoutedInitLab returns two machines whose eth1 is in the network 192.168.6.0/24.
func newRoutedInitLab(t *testing.T) (l pushLab, d1, d2 *node) {
	need.Long(t)
	l, d1, d2, _ = newInitLab(t)
	l.addBridge("br1")
	l.plugInside(d1.ns, "eth1", "in1", "192.168.6.2")
	l.plugInside(d2.ns, "eth1", "in2", "192.168.6.3")
	return l, d1, d2
}

// findAdvice runs a command that must succeed, and returns what the pattern's group matches in its output.
func (l pushLab) findAdvice(n *node, command, pattern string) string {
	l.Helper()
	l.expect(n, command+" >/run/out", 0)
	out := wrappedLinePattern.ReplaceAllString(l.read(n, "/run/out"), " ")
	found := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if found == nil {
		l.Fatalf("want %q in:\n%s", pattern, out)
	}
	return found[1]
}

// runImportCommand runs the remedy for a wrong key on from, and starts the director to as
// systemctl would.
func (l pushLab) runImportCommand(from, to *node, command string) {
	l.Helper()
	stop := "exit 0"
	if to.cmd != nil {
		stop = fmt.Sprintf("kill %d; while test -e /proc/%[1]d/exe; do sleep 0.1; done; exit 0", to.cmd.Process.Pid)
	}
	// The start fails, or init would wait for the daemon.
	l.install(to, "../bin/systemctl", `if test "$*" = "stop saru.target"; then `+stop+`; fi; exit 1`)
	l.expect(from, command, 1, `^wrote +/etc/saru/cluster.key`, "systemctl enable --now saru.target")
	if to.cmd != nil {
		to.wait()
	}
	l.startDaemons(to)
	to.backend = ""
}

func TestInitKeyTaskWorksWithARoutedAddress(t *testing.T) {
	l, d1, d2 := newRoutedInitLab(t)
	l.expect(d1, routedInit, 0)
	l.startAfterInit(d1, "saru")
	l.awaitBuckets("one serves", l.sharedBy(1))
	l.runImportCommand(d1, d2, l.findAdvice(d2, routedInit+" --start", "TO DO: .*"+importCommandPattern))
	l.awaitBuckets("both serve", l.sharedBy(2))
}

func TestInitForceStopsOnlyAtANewWrongInterface(t *testing.T) {
	l, d1, d2 := newRoutedInitLab(t)
	flags := l.findAdvice(d1, routedInit, `the mode is flood.*if it does not, add (--mode auto --force)`)
	l.expect(d1, routedInit+" "+flags, 0, "on eth0; mode auto")
	l.expectNoChange(d1, routedInit+" --address 192.168.6.101:80 --force", 2, "192.168.6.101 is in the network .*--ignore interface")

	l.expect(d2, released.Binaries(t, released.V020).Saru+strings.TrimPrefix(routedInit, "saru"), 0)
	flags = l.findAdvice(d2, routedInit, `(--force) adds today's settings`)
	l.expect(d2, routedInit+" "+flags, 0, `^wrote +/etc/saru/saru.toml`, "on eth0; mode flood")

	// Scripts of 0.3.0 rely on this status.
	l.must(os.RemoveAll(l.path(d2, "/etc/saru")))
	l.expect(d2, routedInit+" --force", 2, "nothing was written: 192.168.6.100 is in the network")
}

func TestInitKeepsModeAutoBesideDirectorsThatDoNotFlood(t *testing.T) {
	l, d1, d2 := newRoutedInitLab(t)
	l.expect(d1, routedInit+" --ignore interface", 0, "on eth0; mode auto")
	l.startAfterInit(d1, "saru")
	l.awaitBuckets("one serves", l.sharedBy(1))
	l.write(d2, "/etc/saru/cluster.key", l.read(d1, "/etc/saru/cluster.key"))
	l.expect(d2, routedInit+" --ignore key --dry_run", 0, `^mode += "auto"`)
	l.expect(d2, strings.Replace(routedInit, ":80", "/24:80", 1)+" --ignore interface --dry_run", 0, `^mode += "auto"`)
	l.expect(d2, routedInit, 0, "on eth0; mode auto")
	l.startAfterInit(d2, "saru")
	l.awaitBuckets("both serve", l.sharedBy(2))
}

// newStrayDirectorLab returns a serving d1, and a d2 that runs with a key of its own, as it does
// after a reboot. task is the command of the TO DO that d2 got before.
func newStrayDirectorLab(t *testing.T) (l pushLab, d1, d2 *node, task string) {
	need.Long(t)
	l, d1, d2, _ = newInitLab(t)
	l.expect(d1, plainInit, 0)
	l.startAfterInit(d1, "saru")
	l.awaitBuckets("one serves", l.sharedBy(1))
	task = l.findAdvice(d2, plainInit+" --start", "TO DO: .*?"+importCommandPattern)
	l.startAfterInit(d2, "saru")
	l.eventually("d2 runs", func() string {
		if _, err := d2.status(); err != nil {
			return err.Error()
		}
		return ""
	})
	return l, d1, d2, task
}

func TestInitKeyTaskWorksOnADirectorThatRunsWithItsOwnKey(t *testing.T) {
	l, d1, d2, task := newStrayDirectorLab(t)
	if remedy := l.findAdvice(d2, "saru check", importCommandPattern); remedy != task {
		t.Errorf("saru check advises %q, and init %q", remedy, task)
	}
	l.runImportCommand(d1, d2, task)
	l.awaitBuckets("both serve", l.sharedBy(2))
}

func TestInitGivesAServingDirectorNoKeyTask(t *testing.T) {
	l, d1, _, _ := newStrayDirectorLab(t)
	// The start fails, or init would wait for the second director.
	l.install(d1, "../bin/systemctl", "exit 1")
	// --force takes the lab's lease out of the file.
	for _, flags := range []string{" --force --start", " --start"} {
		l.expect(d1, plainInit+flags+" >/run/out", 1, "systemctl enable --now saru.target")
		l.expect(d1, "cat /run/out; ! grep -E 'TO DO|NOT STARTED|10.9.0.2 .systemctl' /run/out", 0, "WARNING +10.9.0.3 runs with another key; this director serves")
	}
	// The daemon does not serve the cluster that these flags describe.
	l.expectNoChange(d1, plainInit+" --name other --force", 2, "--ignore key")
	l.expect(d1, plainInit+" --name other --dry_run >/run/out; cat /run/out; ! grep 'systemctl' /run/out", 0, "TO DO")
}

func TestRemedyOfAServingDirectorBringsItsKeyToAStrayOne(t *testing.T) {
	l, d1, d2, _ := newStrayDirectorLab(t)
	remedy := l.findAdvice(d1, "saru check", `OTHER is the director with the wrong ones.*Run on the right one: (saru init --export .*')`)
	l.runImportCommand(d1, d2, strings.Replace(remedy, "OTHER", "10.9.0.3", 1))
	l.awaitBuckets("both serve", l.sharedBy(2))
}

func TestInitTaskLeadsToTheFilesOfTheCorrectLine(t *testing.T) {
	l, d1, d2 := newRoutedInitLab(t)
	const correctLine = plainInit + " --interface eth0"
	l.expect(d2, correctLine, 0, "on eth0; mode auto")
	for mistake, pattern := range map[string]string{
		plainInit + " --interface eth1":                `TO DO: .*with that --interface, and with (.*?--force)`,
		strings.Replace(plainInit, ":80", "/24:80", 1): `TO DO: .*only the address is taken.*and add (.*?--force)`,
	} {
		l.must(os.RemoveAll(l.path(d1, "/etc/saru")))
		flags := l.findAdvice(d1, mistake, pattern)
		l.findAdvice(d1, mistake, `--mode auto --force (\(all directors need the same mode\))`)
		if again := l.findAdvice(d1, mistake, pattern); again != flags {
			t.Errorf("%s advises %q, and then %q", mistake, flags, again)
		}
		l.expect(d1, correctLine+" "+flags, 0)
		if got, want := l.read(d1, "/etc/saru/saru.toml"), l.read(d2, "/etc/saru/saru.toml"); got != want {
			t.Errorf("%s and its task give\n%s\nwant\n%s", mistake, got, want)
		}
	}
	l.expect(d1, plainInit+" --interface eth1 --mode flood --dry_run", 0, "that --interface, and with --force")
}

func TestInitNamesTheReleaseThatGaveModeFlood(t *testing.T) {
	l, d1, _ := newRoutedInitLab(t)
	l.expect(d1, routedInit+" --dry_run", 0, "the mode is flood, which these flags gave in 0.2.0")
}
