package main

import (
	"encoding/base64"
	"fmt"
	"os"
	"strings"
	"testing"

	"saru/internal/seal"
	"saru/test/need"
	"saru/test/released"
)

const checkdFile, syncdFile = "/etc/saru/checkd.toml", "/etc/saru/syncd.toml"

// awayTracker closes a director on which /run/away holds 1.
const awayTracker = "[[track]]\nname = 'away'\nfile = '/run/away'\neffect = 'close'\n"

func (l pushLab) appendToConfig(n *node, text string) {
	l.write(n, configFile, l.read(n, configFile)+text)
}

func (l pushLab) startPair(d1, d2 *node) {
	l.startDaemons(d1, d2)
	l.awaitHealthy(d1, 2)
	l.awaitHealthy(d2, 2)
}

// startOtherDaemons starts the daemons of these files, on a model of IPVS.
func (l pushLab) startOtherDaemons(n *node, files ...string) {
	exe, err := os.Executable()
	l.must(err)
	for _, file := range files {
		l.expect(n, fmt.Sprintf("%s=%s %s >/dev/null 2>&1 & echo $! >%[2]s.pid", otherDaemonEnv, file, exe), 0)
		l.Cleanup(func() { killByPIDFile(l.path(n, file+".pid")) })
	}
}

// expectUndo pushes an edit, which must end up in saru.toml.rejected alone.
func (l pushLab) expectUndo(source *node, edit func(), patterns ...string) {
	l.Helper()
	readAll := func() (all string) {
		for _, n := range l.nodes {
			all += l.read(n, configFile) + l.read(n, "/etc/saru/.pushes")
		}
		// 0.3.0 writes this for an empty history.
		return strings.ReplaceAll(all, "null\n", "")
	}
	before := readAll()
	edit()
	edited := l.read(source, configFile)
	l.expect(source, pushLine, 1, append(patterns, "the change was undone; your edit is in /etc/saru/saru.toml.rejected")...)
	if after := readAll(); after != before || l.read(source, configFile+".rejected") != edited {
		l.Fatalf("the edit is lost, or the files\n%s\nhave become\n%s", before, after)
	}
}

func TestFirstPushOfLoneDirectorIsUndone(t *testing.T) {
	l, d1, _, _ := newPushLab(t)
	l.edit(d1, `, "10.9.0.3"`, "")
	l.startDaemons(d1)
	l.awaitHealthy(d1, 1)
	l.write(d1, "/run/away", "1")
	l.expectUndo(d1, func() { l.appendToConfig(d1, awayTracker) }, "FAILED: tracker away fails.*now healthy")
	l.expect(d1, pushLine, 0, "no setting changes; .*rejected has the edit")
}

// forEachPushReceiver runs a subtest for each version that can receive a push. old is the saru of a
// release, or "" for today's.
func forEachPushReceiver(t *testing.T, test func(t *testing.T, old string)) {
	t.Run("today", func(t *testing.T) { test(t, "") })
	released.Since(released.V030).ForEach(t, func(t *testing.T, r released.Release) {
		released.LongUnlessNewest(t, r)
		test(t, released.Binaries(t, r).Saru)
	})
}

func TestPushIsUndoneWhenLaterDirectorFails(t *testing.T) {
	need.Long(t)
	forEachPushReceiver(t, func(t *testing.T, old string) {
		l, d1, d2, _ := newPushLab(t)
		if old != "" {
			l.install(d2, "saru", `exec `+old+` "$@"`)
		}
		l.edit(d2, "[share]", "weight = 100\n# written by hand\n[share]")
		l.startPair(d1, d2)
		l.write(d2, "/etc/motd", "{ Welcome\n")
		l.write(d2, "/run/away", "1")
		l.expectUndo(d1, func() { l.appendToConfig(d1, awayTracker) }, "^10.9.0.3  FAILED: tracker away fails")
		l.awaitHealthy(d1, 2)
	})
}

func TestPushDoesNotWaitForTrackersFall(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	for _, n := range []*node{d1, d2} {
		l.appendToConfig(n, awayTracker+"interval = '1m'\nfall = 5\n")
		l.write(n, "/run/other", "1")
	}
	l.startPair(d1, d2)
	l.expectUndo(d1, func() {
		l.edit(d1, "/run/away", "/run/other")
		l.edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	}, "FAILED: tracker away fails", "^10.9.0.3  keeps its old files")
}

func TestPushRepairsOutageAndRemovesAddress(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	l.startPair(d1, d2)
	l.write(d1, "/run/away", "1")
	l.write(d2, "/run/away", "1")
	l.appendToConfig(d1, awayTracker)
	l.edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.expect(d1, pushLine+" --no_undo", 0)
	d1.await(directorsServe(0, 2))
	l.edit(d1, awayTracker, "")
	l.expect(d1, pushLine, 0)
	l.awaitHealthy(d1, 2)
	l.edit(d1, `, "10.9.0.101"`, "")
	l.expect(d1, pushLine, 0, "now healthy")
}

func TestPushSurvivesHangupAndUndoesAtInterrupt(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	l.startPair(d1, d2)
	// The signal comes with the other director's reload, and ends that login too.
	l.install(d1, "signal", `request=$(cat); signal=$1; shift
case $request in *'"reload"'*) [ -e /run/$signal ] || { touch /run/$signal; kill -$signal $PPID; exit 255; }; esac
echo "$request" | `+l.login()+` "$@"`)
	before := l.read(d2, configFile)
	l.appendToConfig(d1, awayTracker)
	l.expect(d1, "saru push --ssh 'signal TERM'", 1, "undone; your edit is still in")
	if st, err := d1.status(); err != nil || len(st.Trackers) > 0 || l.read(d2, configFile) != before {
		t.Fatalf("the change was not undone: %v", err)
	}
	l.expect(d1, "saru push --ssh 'signal HUP'", 0)
	l.requireInConfig(d2, awayTracker)
	l.expect(d1, pushLine+" && ! test -e /etc/saru/push.log", 0, "lost its terminal", `\| .*the push has succeeded`)
}

func TestPushTellsOwnEditsFromFilesOfOtherTools(t *testing.T) {
	l, d1, d2, _ := newPushLab(t)
	l.startDaemons(d1)
	d1.await(hasAddresses("10.9.0.100"))
	l.appendToConfig(d1, "# first\n")
	l.appendToConfig(d2, awayTracker)
	l.expectNoChange(d1, pushLine, 1, "edit of its own", `^- saru.toml: track\[away\].file`)
	l.expect(d1, pushLine+" --force && cp -a /etc/saru /run/backup", 0)

	l.appendToConfig(d1, "# from Ansible\n")
	l.appendToConfig(d2, "# from Ansible\n")
	l.edit(d2, "[share]", "weight = 50\n[share]")
	l.expect(d1, "saru reload && echo '# second' >>"+configFile+" && "+pushLine, 0)

	l.expect(d1, "cp -a /run/backup/. /etc/saru && echo '# third' >>"+configFile, 0)
	l.expectNoChange(d1, pushLine, 1, "has missed")
	l.expect(d2, "saru init --export | $ssh 10.9.0.2 '/usr/local/sbin/saru init --import --force'", 0)
	l.appendToConfig(d1, "# third\n")
	l.expect(d1, pushLine, 0)
}

func TestPushSendsKeyOnlyInWriteToNewDirector(t *testing.T) {
	forEachPushReceiver(t, func(t *testing.T, old string) {
		l, d1, d2, d3 := newPushLab(t)
		const keyFile = "/etc/saru/cluster.key"
		key := l.read(d1, keyFile)
		if old != "" {
			for _, n := range []*node{d2, d3} {
				l.install(n, "saru", `exec `+old+` "$@"`)
			}
		} else {
			l.write(d2, keyFile, key+seal.NewKey())
		}
		own := l.read(d2, keyFile)
		l.install(d1, "logged", `tee -a /run/log | `+l.login()+` "$@" | tee -a /run/log`)
		l.edit(d1, `"10.9.0.3"`, `"10.9.0.3", "10.9.0.4"`)
		l.expect(d1, "saru push --ssh logged --dry_run && saru push --ssh logged && saru push --ssh logged", 0)
		count := strings.Count(l.read(d1, "/run/log"), base64.StdEncoding.EncodeToString([]byte(key)))
		if count != 1 || l.read(d3, keyFile) != key || l.read(d2, keyFile) != own {
			t.Errorf("the key has travelled %d times, or a director has a wrong one", count)
		}
	})
}

func TestPushKeepsFileReadableForTheService(t *testing.T) {
	l, d1, d2, _ := newPushLab(t)
	l.must(os.Chown(l.path(d2, configFile), 1500, 1500))
	l.write(d2, "/run/systemd/system/.keep", "")
	l.expect(d2, "saru check", 2, "saru.service cannot read /etc/saru/saru.toml")
	l.must(os.Chmod(l.path(d2, configFile), 0o644))
	l.write(d1, "/run/systemd/system/.keep", "")
	l.expect(d1, "mkdir /run/user && cd /run/user && mv "+configFile+" . && ln -s $PWD/saru.toml /etc/saru && saru check", 2, "its sandbox hides that folder")
	l.expect(d1, "mv /run/user/saru.toml /etc/saru", 0)
	l.appendToConfig(d1, awayTracker)
	l.expect(d1, pushLine, 0)
	l.expect(d2, "stat -c '%u:%g %a' "+configFile+" && saru check", 0, "^0:1500 640")
}

// A running saru keeps its sandbox, in which the converted scripts fail.
func TestPushNamesTheRestartForANewDropIn(t *testing.T) {
	const request = "# The programs below ran outside a sandbox, so 'saru init' installs the drop-in saru-notify.conf.\n"
	l, d1, _, _ := newPushLab(t)
	l.edit(d1, `, "10.9.0.3"`, "")
	l.install(d1, "systemctl", "true")
	l.startDaemons(d1)
	l.awaitHealthy(d1, 1)
	l.write(d1, "/run/systemd/system/.keep", "")
	l.write(d1, "/run/away", "1")
	l.expectUndo(d1, func() { l.appendToConfig(d1, request+awayTracker) }, "keeps the new drop-in saru-notify.conf")
	l.must(os.Remove(l.path(d1, "/etc/systemd/system/saru.service.d/saru-notify.conf")))
	l.write(d1, "/run/away", "0")
	l.appendToConfig(d1, request+awayTracker)
	l.expect(d1, pushLine+" --no_undo", 0, "NEEDS A RESTART: the new drop-in")
	l.expect(d1, pushLine+" >/run/out && ! grep RESTART /run/out", 0)
}

// The push that follows finds the drop-in in place, so only init can name this director's restart.
func TestInitNamesTheRestartForANewDropIn(t *testing.T) {
	const convert = "saru init --from /etc/keepalived.conf --peers 10.9.0.2 --force"
	const isQuiet = " >/run/out && ! grep RESTART /run/out"
	const dropIn = "/etc/systemd/system/saru.service.d/saru-notify.conf"
	l, d1, _, _ := newPushLab(t)
	l.install(d1, "systemctl", "true")
	l.write(d1, "/run/systemd/system/.keep", "")
	l.write(d1, "/etc/keepalived.conf", "vrrp_instance A {\nadvert_int 0.2\nnotify /bin/true\nvirtual_ipaddress {\n10.9.0.100\n}\n}\n")
	l.expect(d1, convert+isQuiet+" && rm "+dropIn, 0)
	l.startDaemons(d1)
	l.awaitHealthy(d1, 1)
	l.expect(d1, convert, 0, "NEEDS A RESTART")
	l.expect(d1, convert+isQuiet, 0)
}

func TestRekeyTakesHostNames(t *testing.T) {
	l, d1, _, _ := newPushLab(t)
	l.expectNoChange(d1, "saru rekey --ssh $ssh d1", 2, "10.9.0.3, which would not get the key")
	l.install(d1, "byname", `case $1 in d*) exec `+l.login()+` "$@"; esac; exit 255`)
	l.expect(d1, "saru rekey --ssh byname d1 d2", 0, "the key is now")
}

func TestPushUndoesWrongCheckAndKeepsRightOne(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	const good = "[[service]]\nlisten = '10.9.0.100:80'\nservers = '10.9.0.4'\ncheck = 'c'\n[check.c]\nconnect = {}\n"
	l.startNameServers("tcp", ":80")
	for _, n := range []*node{d1, d2} {
		// The comments show that each director gets its own files back.
		l.write(n, checkdFile, good+"# "+n.name)
		l.write(n, syncdFile, "# "+n.name)
		l.startOtherDaemons(n, checkdFile, syncdFile)
	}
	l.startPair(d1, d2)
	for _, pace := range []string{"fall = 1", "fall = 5\ninterval = '1m'"} {
		l.write(d1, checkdFile, good+"port = 81\n"+pace)
		l.write(d1, syncdFile, "control.debug = true")
		l.expect(d1, pushLine, 1, "^10.9.0.2  FAILED: 0 real servers pass", "^10.9.0.3  keeps its old files")
		if l.read(d1, checkdFile) != good+"# d1" || l.read(d1, syncdFile) != "# d1" {
			t.Fatal("d1 lacks its old files")
		}
	}
	l.write(d1, checkdFile, good+"interval = '1m'")
	l.expect(d1, pushLine, 0, "^10.9.0.3 .*now healthy")
}

func TestPushUndoesRouteThatOwnerCannotAdd(t *testing.T) {
	need.Long(t)
	l, d1, d2 := newBlankPair(t)
	l.expect(d1, "saru init --mode single --address 10.9.0.100 --peers 10.9.0.3", 0)
	l.edit(d1, "[share]", "[share]\nlocal = 'owner'\nroutes = ['10.7.0.0/24 via 10.9.0.4']")
	l.edit(d1, `"3s"`, `"1s"`)
	l.expect(d1, pushLine, 0)
	l.startDaemons(d1, d2)
	for _, n := range []*node{d1, d2} {
		n.await(isHealthy, directorsServe(1, 2))
	}
	l.expectUndo(d1, func() { l.edit(d1, "via 10.9.0.4", "via 10.8.0.4") }, "FAILED: .*cannot add the route")
}

// No share has this service, as while keepalived moves its address, so the verdict only warns of it.
func TestPushUndoesRemovalOfLastWorkingServer(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	const service = "[[service]]\nlisten = '10.9.0.100:80'\nservers = [%s]\ncheck = 'c'\n[check.c]\nconnect = {}\n"
	l.startNameServers("tcp", ":80")
	for _, n := range []*node{d1, d2} {
		l.write(n, checkdFile, fmt.Sprintf(service, "'10.9.0.4', '10.9.0.33'"))
		l.startOtherDaemons(n, checkdFile)
	}
	l.startPair(d1, d2)
	l.write(d1, checkdFile, fmt.Sprintf(service, "'10.9.0.33'"))
	l.expect(d1, pushLine, 1, "^10.9.0.2  FAILED: 0 services have enough real servers, where 1 had", "^10.9.0.3  keeps its old files")
}
