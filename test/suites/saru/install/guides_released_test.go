package install

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
	"saru/test/lib/testnet"
)

// testdata/released/VERSION/guides has the commands of the newest release's README and guides, with the
// exit statuses that its programs give. Those for installing a package are left out. The lines are:
//
//	host NAME ETH0 [ETH1]   a machine, and its addresses on two LANs; "-" for none.
//	                        r1 and r2 have a web server. A last word :PORT gives another machine one.
//	on NAME...              the machines for the next lines, one after another
//	file PATH               writes the lines that follow behind "| "
//	STATUS COMMAND          a shell command. It may end with the page's own comment:
//	                        # says "TEXT", or # repeat until "TEXT"

// Whoever has put a release's pages into a script can run it with today's programs. With RELEASE=1
// the test runs the release's own programs instead, which shows that the statuses are theirs.
func TestGuidesOfReleaseStillWork(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.Long(t)
	need.Prepared(t, "build")
	need.Programs(t, "curl", "ipvsadm")
	forEachGuide(t, func(t *testing.T, g *guide) {
		bin, err := filepath.Abs("../../../../bin")
		if err != nil {
			t.Fatal(err)
		}
		if os.Getenv("RELEASE") != "" {
			bin = filepath.Dir(released.Binaries(t, released.Newest).Saru)
		}
		site := newGuideHosts(t, g.hosts, "", bin)
		for _, s := range g.steps {
			site.take(s)
		}
	})
}

// This is the part that needs no IPVS: the first "saru init" of each page, as a dry run.
func TestReleasedGuidesBeginWithAnInitThatSucceeds(t *testing.T) {
	t.Parallel()
	forEachGuide(t, func(t *testing.T, g *guide) {
		i := slices.IndexFunc(g.steps, func(s guideStep) bool { return strings.Contains(s.command, "saru init") })
		if i < 0 {
			return
		}
		t.Parallel()
		first := g.steps[i]
		pipe, flags, _ := strings.Cut(first.command, "saru init")
		only := first.host
		if pipe != "" {
			// The line reads a file of another machine.
			only = ""
		}
		site := newGuideHosts(t, g.hosts, only, "")
		exe := sarulab.Program(t)
		for _, s := range g.steps[:i] {
			if s.host == first.host || pipe != "" && s.input != "" {
				site.take(s)
			}
		}
		flags = strings.ReplaceAll(flags, " --start", "")
		site.take(guideStep{host: first.host, status: first.status, command: pipe + sarulab.RunMainEnv + "=1 " + exe + " init --dry_run" + flags})
	})
}

type guide struct {
	// hosts has the words of each line "host", without that word.
	hosts [][]string
	steps []guideStep
}

type guideStep struct {
	host, command, input string
	status               int
	// output must be in the command's output. If repeats is set, the command runs until it is.
	output  string
	repeats bool
}

var guideCommentPattern = regexp.MustCompile(`\s+# (says|repeat until) "(.*)"$`)

func forEachGuide(t *testing.T, test func(*testing.T, *guide)) {
	pages, err := os.ReadDir(filepath.Join("testdata/released", released.Newest.Version, "guides"))
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		t.Run(page.Name(), func(t *testing.T) {
			test(t, parseGuide(t, released.Lines(t, released.Newest.Version+"/guides/"+page.Name())))
		})
	}
}

func parseGuide(t *testing.T, lines []string) *guide {
	g := new(guide)
	var hosts []string
	var block []guideStep
	endBlock := func() {
		for _, host := range hosts {
			for _, s := range block {
				s.host = host
				g.steps = append(g.steps, s)
			}
		}
		block = nil
	}
	for _, line := range lines {
		switch word, rest, _ := strings.Cut(line, " "); word {
		case "", "#":
		case "host":
			g.hosts = append(g.hosts, strings.Fields(rest))
		case "on":
			endBlock()
			hosts = strings.Fields(rest)
		case "file":
			block = append(block, guideStep{command: fmt.Sprintf("mkdir -p %s; cat >%s", filepath.Dir(rest), rest)})
		case "|":
			block[len(block)-1].input += rest + "\n"
		default:
			status, err := strconv.Atoi(word)
			if err != nil {
				t.Fatalf("%q: %v", line, err)
			}
			s := guideStep{status: status, command: guideCommentPattern.ReplaceAllString(rest, "")}
			if m := guideCommentPattern.FindStringSubmatch(rest); m != nil {
				s.output, s.repeats = m[2], m[1] != "says"
			}
			block = append(block, s)
		}
	}
	endBlock()
	return g
}

// guideSSH stands in for ssh. It drops the options, and takes a host's name or address.
const guideSSH = `#!/bin/sh
while [ "${1#-}" != "$1" ]; do shift; done
root=%[1]s/$1
shift
exec nsenter --net="$root/net" unshare --mount --uts sh -ec '
	for dir in etc run usr/local; do mount -n --bind "$0/$dir" /$dir; done
	read name </etc/hostname; echo $name >/proc/sys/kernel/hostname
	PATH=%[2]s:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin exec sh -c "$1"' "$root" "$*"
`

// guideSystemctl stands in for systemctl. The old software is not installed, so it has nothing to disable.
const guideSystemctl = `#!/bin/sh
verb=$1
shift
[ "$verb $1" = "enable --now" ] && verb=start && shift
runs() { [ -e /run/$1.pid ] && read pid </run/$1.pid && [ -e /proc/$pid/exe ]; }
start() {
	runs $1 && return
	$1 --log_facility - >>/run/$1.log 2>&1 </dev/null &
	echo $! >/run/$1.pid
	until [ -S /run/saru/$1.sock ]; do runs $1 || exit 1; sleep 1; done
}
stop() { runs $1 && kill $pid; while runs $1; do sleep 1; done; }
for unit; do
	case "$verb $unit" in
	"start saru.target") for d in checkd syncd saru; do [ ! -e /etc/saru/$d.toml ] || start $d; done ;;
	start*) start $unit ;;
	"stop saru.target") for d in saru syncd checkd; do stop $d; done ;;
	stop*) stop $unit ;;
	restart*) stop $unit; start $unit ;;
	reload*) runs $unit && kill -HUP $pid || exit ;;
	disable*) ;;
	*) exit 1 ;;
	esac
done
`

// guideHosts has the machines of a guide. Each has its own /etc, /run, /usr/local and host name.
type guideHosts struct{ *sarulab.Lab }

// newGuideHosts makes the machines, or only the named one. bin is the folder of the three programs.
func newGuideHosts(t *testing.T, hosts [][]string, only, bin string) guideHosts {
	s := guideHosts{sarulab.New(t, 0, "")}
	s.AddBridge("br1")
	ssh := fmt.Sprintf(guideSSH, s.Dir, cmp.Or(bin, "/nonexistent"))
	s.write("ssh", ssh)
	names := "127.0.0.1 localhost\n"
	for _, h := range hosts {
		if addr, _, found := strings.Cut(h[1], "/"); found {
			names += addr + " " + h[0] + "\n"
			s.Must(os.Symlink(h[0], filepath.Join(s.Dir, addr)))
		}
	}
	for _, h := range hosts {
		if only != "" && h[0] != only {
			continue
		}
		name, ns := h[0], s.NewNS()
		for file, text := range map[string]string{
			"etc/hostname": name + "\n", "etc/hosts": names, "etc/passwd": "root:x:0:0::/:/bin/sh\n", "etc/group": "root:x:0:\n",
			"usr/local/bin/ssh": ssh, "usr/local/bin/systemctl": guideSystemctl, "run/saru/.keep": "",
		} {
			s.write(name+"/"+file, text)
		}
		s.Must(os.Symlink(fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), int(ns)), filepath.Join(s.Dir, name, "net")))
		for i, addr := range h[1:] {
			if addr == "-" {
				continue
			}
			if strings.HasPrefix(addr, ":") {
				s.serveTestPage(ns, addr)
				continue
			}
			device, port := fmt.Sprint("eth", i), fmt.Sprint(name, "-", i)
			sw := testnet.Handle(t, s.SwitchNS)
			testnet.AddVeth(t, sw, port, ns, device)
			testnet.LinkUp(t, testnet.Handle(t, ns), device, addr)
			s.RunIn(s.SwitchNS, fmt.Sprintf("ip link set %s master br%d up", port, i))
		}
		if name == "r1" || name == "r2" {
			s.serveTestPage(ns, ":80")
		}
		t.Cleanup(func() { s.stopDaemons(name) })
	}
	return s
}

func (s guideHosts) write(path, text string) {
	path = filepath.Join(s.Dir, path)
	s.Must(os.MkdirAll(filepath.Dir(path), 0o755))
	s.Must(os.WriteFile(path, []byte(text), 0o755))
}

func (s guideHosts) serveTestPage(ns netns.NsHandle, addr string) {
	ln := s.Listen(ns, "tcp", addr)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "Test Page\n") })}
	s.GoUntilCleanup(func() { server.Close() }, func() { server.Serve(ln) })
}

func (s guideHosts) stopDaemons(host string) {
	for _, daemon := range []string{"saru", "syncd", "checkd"} {
		path := filepath.Join(s.Dir, host, "run", daemon)
		sarulab.KillByPIDFile(path + ".pid")
		if text, err := os.ReadFile(path + ".log"); err == nil && s.Failed() {
			s.Logf("log of %s's %s:\n%s", host, daemon, text)
		}
	}
}

// take runs a step, and requires its exit status and output.
func (s guideHosts) take(step guideStep) {
	s.Helper()
	s.Logf("%s# %s", step.host, step.command)
	for end := time.Now().Add(sarulab.Pace.Timeout); ; time.Sleep(2 * time.Second) {
		cmd := exec.Command(filepath.Join(s.Dir, "ssh"), step.host, step.command)
		cmd.Stdin = strings.NewReader(step.input)
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil {
			s.Fatal(err)
		}
		status := cmd.ProcessState.ExitCode()
		if status == step.status && strings.Contains(sarulab.WrappedLinePattern.ReplaceAllString(string(out), " "), step.output) {
			return
		}
		if !step.repeats || time.Now().After(end) {
			s.Fatalf("%s# %s\nexits with status %d; want %d and the text %q:\n%s", step.host, step.command, status, step.status, step.output, out)
		}
	}
}
