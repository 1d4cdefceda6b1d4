package reload

import (
	"encoding/base64"
	"fmt"
	"os"
	"strings"
	"testing"

	"saru/internal/seal"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

const checkdFile, syncdFile = "/etc/saru/checkd.toml", "/etc/saru/syncd.toml"

// awayTracker closes a director on which /run/away holds 1.
const awayTracker = "[[track]]\nname = 'away'\nfile = '/run/away'\neffect = 'close'\n"

func appendToConfig(l sarulab.SSHHosts, n *sarulab.Node, text string) {
	l.Write(n, sarulab.ConfigFile, l.Read(n, sarulab.ConfigFile)+text)
}

func startPair(l sarulab.SSHHosts, d1, d2 *sarulab.Node) {
	l.StartDaemons(d1, d2)
	l.AwaitHealthy(d1, 2)
	l.AwaitHealthy(d2, 2)
}

// startOtherDaemons starts the daemons of these files, on a model of IPVS.
func startOtherDaemons(l sarulab.SSHHosts, n *sarulab.Node, files ...string) {
	exe, err := os.Executable()
	l.Must(err)
	for _, file := range files {
		l.Expect(n, fmt.Sprintf("%s=%s %s >/dev/null 2>&1 & echo $! >%[2]s.pid", sarulab.OtherDaemonEnv, file, exe), 0)
		l.Cleanup(func() { sarulab.KillByPIDFile(l.Path(n, file+".pid")) })
	}
}

// expectUndo pushes an edit, which must end up in saru.toml.rejected alone.
func expectUndo(l sarulab.SSHHosts, source *sarulab.Node, edit func(), patterns ...string) {
	l.Helper()
	readAll := func() (all string) {
		for _, n := range l.Nodes {
			all += l.Read(n, sarulab.ConfigFile) + l.Read(n, "/etc/saru/.pushes")
		}
		return all
	}
	before := readAll()
	edit()
	edited := l.Read(source, sarulab.ConfigFile)
	l.Expect(source, sarulab.PushLine, 1, append(patterns, "the change was undone; your edit is in /etc/saru/saru.toml.rejected")...)
	if after := readAll(); after != before || l.Read(source, sarulab.ConfigFile+".rejected") != edited {
		l.Fatalf("the edit is lost, or the files\n%s\nhave become\n%s", before, after)
	}
}

func TestFirstPushOfLoneDirectorIsUndone(t *testing.T) {
	l, d1, _, _ := sarulab.NewSSHHosts(t)
	l.Edit(d1, `, "10.9.0.3"`, "")
	l.StartDaemons(d1)
	l.AwaitHealthy(d1, 1)
	l.Write(d1, "/run/away", "1")
	expectUndo(l, d1, func() { appendToConfig(l, d1, awayTracker) }, "FAILED: tracker away fails.*now healthy")
	l.Expect(d1, sarulab.PushLine, 0, "no setting changes; .*rejected has the edit")
}

// forEachPushReceiver runs a subtest for each version that can receive a push. old is the saru of a
// release, or "" for today's.
func forEachPushReceiver(t *testing.T, test func(t *testing.T, old string)) {
	t.Run("today", func(t *testing.T) { test(t, "") })
	t.Run("released", func(t *testing.T) { test(t, released.Binaries(t, released.Newest).Saru) })
}

func TestPushIsUndoneWhenLaterDirectorFails(t *testing.T) {
	need.Long(t)
	forEachPushReceiver(t, func(t *testing.T, old string) {
		l, d1, d2, _ := sarulab.NewSSHHosts(t)
		if old != "" {
			l.Install(d2, "saru", `exec `+old+` "$@"`)
		}
		l.Edit(d2, "[share]", "weight = 100\n# written by hand\n[share]")
		l.RecordImport(d2)
		startPair(l, d1, d2)
		l.Write(d2, "/etc/motd", "{ Welcome\n")
		l.Write(d2, "/run/away", "1")
		expectUndo(l, d1, func() { appendToConfig(l, d1, awayTracker) }, "^10.9.0.3  FAILED: tracker away fails")
		l.AwaitHealthy(d1, 2)
	})
}

func TestPushDoesNotWaitForTrackersFall(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	for _, n := range []*sarulab.Node{d1, d2} {
		appendToConfig(l, n, awayTracker+"interval = '1m'\nfall = 5\n")
		l.Write(n, "/run/other", "1")
	}
	startPair(l, d1, d2)
	expectUndo(l, d1, func() {
		l.Edit(d1, "/run/away", "/run/other")
		l.Edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	}, "FAILED: tracker away fails", "^10.9.0.3  keeps its old files")
}

func TestPushRepairsOutageAndRemovesAddress(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	startPair(l, d1, d2)
	l.Write(d1, "/run/away", "1")
	l.Write(d2, "/run/away", "1")
	appendToConfig(l, d1, awayTracker)
	l.Edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.Expect(d1, sarulab.PushLine+" --no_undo", 0)
	d1.Await(sarulab.DirectorsServe(0, 2))
	l.Edit(d1, awayTracker, "")
	l.Expect(d1, sarulab.PushLine, 0)
	l.AwaitHealthy(d1, 2)
	l.Edit(d1, `, "10.9.0.101"`, "")
	l.Expect(d1, sarulab.PushLine, 0, "now healthy")
}

func TestPushSurvivesHangupAndUndoesAtInterrupt(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	startPair(l, d1, d2)
	// The signal comes with the other director's reload, and ends that login too.
	l.Install(d1, "signal", `request=$(cat); signal=$1; shift
case $request in *'"reload"'*) [ -e /run/$signal ] || { touch /run/$signal; kill -$signal $PPID; exit 255; }; esac
echo "$request" | `+l.Login()+` "$@"`)
	before := l.Read(d2, sarulab.ConfigFile)
	appendToConfig(l, d1, awayTracker)
	l.Expect(d1, "saru push --ssh 'signal TERM'", 1, "undone; your edit is still in")
	if st, err := d1.Status(); err != nil || len(st.Trackers) > 0 || l.Read(d2, sarulab.ConfigFile) != before {
		t.Fatalf("the change was not undone: %v", err)
	}
	l.Expect(d1, "saru push --ssh 'signal HUP'", 0)
	l.RequireInConfig(d2, awayTracker)
	l.Expect(d1, sarulab.PushLine+" && ! test -e /etc/saru/push.log", 0, "lost its terminal", `\| .*the push has succeeded`)
}

func TestPushTellsOwnEditsFromFilesOfOtherTools(t *testing.T) {
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	l.StartDaemons(d1)
	d1.Await(sarulab.HasAddresses("10.9.0.100"))
	appendToConfig(l, d1, "# first\n")
	appendToConfig(l, d2, awayTracker)
	l.ExpectNoChange(d1, sarulab.PushLine, 1, "edit of its own", `^- saru.toml: track\[away\].file`)
	l.Expect(d1, sarulab.PushLine+" --force && cp -a /etc/saru /run/backup", 0)

	appendToConfig(l, d1, "# from Ansible\n")
	appendToConfig(l, d2, "# from Ansible\n")
	l.Edit(d2, "[share]", "weight = 50\n[share]")
	l.Expect(d1, "saru reload && echo '# second' >>"+sarulab.ConfigFile+" && "+sarulab.PushLine, 0)

	l.Expect(d1, "cp -a /run/backup/. /etc/saru && echo '# third' >>"+sarulab.ConfigFile, 0)
	l.ExpectNoChange(d1, sarulab.PushLine, 1, "has missed")
	l.Expect(d2, "saru init --export | $ssh 10.9.0.2 '/usr/local/sbin/saru init --import --force'", 0)
	appendToConfig(l, d1, "# third\n")
	l.Expect(d1, sarulab.PushLine, 0)
}

func TestPushSendsKeyOnlyInWriteToNewDirector(t *testing.T) {
	forEachPushReceiver(t, func(t *testing.T, old string) {
		l, d1, d2, d3 := sarulab.NewSSHHosts(t)
		const keyFile = "/etc/saru/cluster.key"
		key := l.Read(d1, keyFile)
		if old != "" {
			for _, n := range []*sarulab.Node{d2, d3} {
				l.Install(n, "saru", `exec `+old+` "$@"`)
			}
		} else {
			l.Write(d2, keyFile, key+seal.NewKey())
		}
		own := l.Read(d2, keyFile)
		l.Install(d1, "logged", `tee -a /run/log | `+l.Login()+` "$@" | tee -a /run/log`)
		l.Edit(d1, `"10.9.0.3"`, `"10.9.0.3", "10.9.0.4"`)
		l.Expect(d1, "saru push --ssh logged --dry_run && saru push --ssh logged && saru push --ssh logged", 0)
		count := strings.Count(l.Read(d1, "/run/log"), base64.StdEncoding.EncodeToString([]byte(key)))
		if count != 1 || l.Read(d3, keyFile) != key || l.Read(d2, keyFile) != own {
			t.Errorf("the key has travelled %d times, or a director has a wrong one", count)
		}
	})
}

func TestPushKeepsFileReadableForTheService(t *testing.T) {
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	l.Must(os.Chown(l.Path(d2, sarulab.ConfigFile), 1500, 1500))
	l.Write(d2, "/run/systemd/system/.keep", "")
	l.Expect(d2, "saru check", 2, "saru.service cannot read /etc/saru/saru.toml")
	l.Must(os.Chmod(l.Path(d2, sarulab.ConfigFile), 0o644))
	l.Write(d1, "/run/systemd/system/.keep", "")
	l.Expect(d1, "mkdir /run/user && cd /run/user && mv "+sarulab.ConfigFile+" . && ln -s $PWD/saru.toml /etc/saru && saru check", 2, "its sandbox hides that folder")
	l.Expect(d1, "mv /run/user/saru.toml /etc/saru", 0)
	appendToConfig(l, d1, awayTracker)
	l.Expect(d1, sarulab.PushLine, 0)
	l.Expect(d2, "stat -c '%u:%g %a' "+sarulab.ConfigFile+" && saru check", 0, "^0:1500 640")
}

// The files are as 0.6.0 wrote them. The push changes only saru.toml, and then nothing.
func TestPushHidesFilesOnEveryDirector(t *testing.T) {
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	const publish = "cd /etc/saru && cp saru.toml saru.toml.bak && chmod 644 saru.toml*"
	const listPublic = "find /etc/saru -type f -perm /007 | wc -l"
	appendToConfig(l, d1, "# hunter2\n")
	for range 2 {
		l.Expect(d1, publish, 0)
		l.Expect(d2, publish, 0)
		l.Expect(d1, sarulab.PushLine+" --dry_run && stat -c %a "+sarulab.ConfigFile, 0, "644")
		l.Expect(d1, sarulab.PushLine, 0)
		l.Expect(d1, listPublic, 0, "^0")
		l.Expect(d2, listPublic, 0, "^0")
	}
}

// A running saru keeps its sandbox, in which the converted scripts fail.
func TestPushNamesTheRestartForANewDropIn(t *testing.T) {
	const request = "# The programs below ran outside a sandbox, so 'saru init' installs the drop-in saru-notify.conf.\n"
	l, d1, _, _ := sarulab.NewSSHHosts(t)
	l.Edit(d1, `, "10.9.0.3"`, "")
	l.Install(d1, "systemctl", "true")
	l.StartDaemons(d1)
	l.AwaitHealthy(d1, 1)
	l.Write(d1, "/run/systemd/system/.keep", "")
	l.Write(d1, "/run/away", "1")
	expectUndo(l, d1, func() { appendToConfig(l, d1, request+awayTracker) }, "keeps the new drop-in saru-notify.conf")
	l.Must(os.Remove(l.Path(d1, "/etc/systemd/system/saru.service.d/saru-notify.conf")))
	l.Write(d1, "/run/away", "0")
	appendToConfig(l, d1, request+awayTracker)
	l.Expect(d1, sarulab.PushLine+" --no_undo", 0, "NEEDS A RESTART: the new drop-in")
	l.Expect(d1, sarulab.PushLine+" >/run/out && ! grep RESTART /run/out", 0)
}

// The push that follows finds the drop-in in place, so only init can name this director's restart.
func TestInitNamesTheRestartForANewDropIn(t *testing.T) {
	const convert = "saru init --from /etc/keepalived.conf --peers 10.9.0.2 --force"
	const isQuiet = " >/run/out && ! grep RESTART /run/out"
	const dropIn = "/etc/systemd/system/saru.service.d/saru-notify.conf"
	l, d1, _, _ := sarulab.NewSSHHosts(t)
	l.Install(d1, "systemctl", "true")
	l.Write(d1, "/run/systemd/system/.keep", "")
	l.Write(d1, "/etc/keepalived.conf", "vrrp_instance A {\nadvert_int 0.2\nnotify_master \"/bin/mkdir -p /run/master\"\nvirtual_ipaddress {\n10.9.0.100\n}\n}\n")
	l.Expect(d1, convert+isQuiet+" && rm "+dropIn, 0)
	l.StartDaemons(d1)
	l.AwaitHealthy(d1, 1)
	l.Expect(d1, convert, 0, "NEEDS A RESTART")
	l.Expect(d1, convert+isQuiet, 0)
}

func TestRekeyTakesHostNames(t *testing.T) {
	l, d1, _, _ := sarulab.NewSSHHosts(t)
	l.ExpectNoChange(d1, "saru rekey --ssh $ssh d1", 2, "10.9.0.3, which would not get the key")
	l.Install(d1, "byname", `case $1 in d*) exec `+l.Login()+` "$@"; esac; exit 255`)
	l.Expect(d1, "saru rekey --ssh byname d1 d2", 0, "the key is now")
}

func TestPushUndoesWrongCheckAndKeepsRightOne(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	const good = "[[service]]\nlisten = '10.9.0.100:80'\nservers = '10.9.0.4'\ncheck = 'c'\n[check.c]\nconnect = {}\n"
	l.StartNameServers("tcp", ":80")
	for _, n := range []*sarulab.Node{d1, d2} {
		// The comments show that each director gets its own files back.
		l.Write(n, checkdFile, good+"# "+n.Name)
		l.Write(n, syncdFile, "# "+n.Name)
		l.RecordImport(n)
		startOtherDaemons(l, n, checkdFile, syncdFile)
	}
	startPair(l, d1, d2)
	for _, pace := range []string{"fall = 1", "fall = 5\ninterval = '1m'"} {
		l.Write(d1, checkdFile, good+"port = 81\n"+pace)
		l.Write(d1, syncdFile, "control.debug = true")
		l.Expect(d1, sarulab.PushLine, 1, "^10.9.0.2  FAILED: 0 real servers pass", "^10.9.0.3  keeps its old files")
		if l.Read(d1, checkdFile) != good+"# d1" || l.Read(d1, syncdFile) != "# d1" {
			t.Fatal("d1 lacks its old files")
		}
	}
	l.Write(d1, checkdFile, good+"interval = '1m'")
	l.Expect(d1, sarulab.PushLine, 0, "^10.9.0.3 .*now healthy")
}

func TestPushUndoesRouteThatOwnerCannotAdd(t *testing.T) {
	need.Long(t)
	l, d1, d2 := sarulab.NewBlankPair(t)
	l.Expect(d1, "saru init --mode single --address 10.9.0.100 --peers 10.9.0.3", 0)
	l.Edit(d1, "[share]", "[share]\nroutes = ['10.7.0.0/24 via 10.9.0.4']")
	l.Expect(d1, sarulab.PushLine, 0)
	l.StartDaemons(d1, d2)
	for _, n := range []*sarulab.Node{d1, d2} {
		n.Await(sarulab.IsHealthy, sarulab.DirectorsServe(1, 2))
	}
	expectUndo(l, d1, func() { l.Edit(d1, "via 10.9.0.4", "via 10.8.0.4") }, "FAILED: .*cannot add the route")
}

// No share has this service, as while keepalived moves its address, so the verdict only warns of it.
func TestPushUndoesRemovalOfLastWorkingServer(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	const service = "[[service]]\nlisten = '10.9.0.100:80'\nservers = [%s]\ncheck = 'c'\n[check.c]\nconnect = {}\n"
	l.StartNameServers("tcp", ":80")
	for _, n := range []*sarulab.Node{d1, d2} {
		l.Write(n, checkdFile, fmt.Sprintf(service, "'10.9.0.4', '10.9.0.33'"))
		startOtherDaemons(l, n, checkdFile)
	}
	startPair(l, d1, d2)
	l.Write(d1, checkdFile, fmt.Sprintf(service, "'10.9.0.33'"))
	l.Expect(d1, sarulab.PushLine, 1, "^10.9.0.2  FAILED: 0 services have enough real servers, where 1 had", "^10.9.0.3  keeps its old files")
}
