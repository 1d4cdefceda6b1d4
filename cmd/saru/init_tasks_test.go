package main

import (
	"fmt"
	"regexp"
	"testing"

	"saru/test/need"
)

// The tests in this file do what the notes of init tell the operator to do.

const (
	plainInit = "saru init --address 10.9.0.100:80 --peers 10.9.0.2,10.9.0.3"

	importCommandPattern = `running there: (saru init --export .*?--force(?: --start)?'?)`
)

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
		l.expect(d1, "cat /run/out; ! grep -E 'TO DO|NOT STARTED|--import' /run/out", 0, "WARNING +10.9.0.3 runs with another key; this director serves")
	}
	// The daemon does not serve the cluster that these flags describe.
	l.expectNoChange(d1, plainInit+" --name other --force", 2, "--ignore key")
}
