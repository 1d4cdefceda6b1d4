package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"saru/internal/checkd"
	checkdapi "saru/internal/checkd/api"
	"saru/internal/checkd/loader"
	"saru/internal/config"
	"saru/internal/daemon/control"
	"saru/internal/syncd"
	syncdapi "saru/internal/syncd/api"
	mirror "saru/internal/syncd/settings"
	"saru/test/fixture/sourcetest"
	"saru/test/fixture/writertest"
)

// otherDaemonEnv makes the test's program run as the syncd or checkd of the file that it names.
const otherDaemonEnv = "SARU_TEST_OTHER_DAEMON"

// runOtherDaemon runs all of syncd or checkd but IPVS, which is a model, and returns the exit status.
func runOtherDaemon(path string) int {
	ctx, log := context.Background(), slog.New(slog.NewTextHandler(os.Stderr, nil))
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	var err error
	if filepath.Base(path) == "checkd.toml" {
		l := loader.Loader{Files: loader.OSFiles{}, Resolver: net.DefaultResolver}
		err = checkd.Run(ctx, log, checkd.Options{ConfigPath: path, Loader: l, Kernel: new(writertest.Kernel), ReloadSignals: hangups})
	} else {
		var s *mirror.Settings
		if s, err = mirror.Load(path); err == nil {
			err = syncd.Run(ctx, log, s, syncd.Options{ConfigPath: path, Kernel: sourcetest.New(), ReloadSignals: hangups})
		}
	}
	fmt.Fprintln(os.Stderr, err)
	return config.ExitStatus(err)
}

// A director is a node with a folder of three files, of which only saru.toml names directors.
type director struct {
	*node
	// clusterAddr is a second address of eth0, which no route has as its source.
	clusterAddr string
	others      map[string]*exec.Cmd
}

// newDirectors returns directors that have not started, each with an empty cluster.join.
func newDirectors(t *testing.T, count int) (all []*director) {
	l := newLab(t, count, "")
	for i, n := range l.nodes {
		d := &director{node: n, clusterAddr: fmt.Sprintf("10.9.0.%d", 11+i), others: map[string]*exec.Cmd{}}
		n.exec("ip", "address", "add", d.clusterAddr+"/24", "dev", "eth0")
		text, err := os.ReadFile(n.conf)
		l.must(err)
		n.conf = filepath.Join(l.dir, n.name, "saru.toml")
		l.must(os.Mkdir(filepath.Dir(n.conf), 0o700))
		d.write("saru", strings.NewReplacer(
			fmt.Sprintf("bind = %q", n.addr), "bind = 'auto'",
			`syncd = "/nonexistent"`, fmt.Sprintf("syncd = %q\ncheckd = %q\nexpect = ['syncd', 'checkd']", d.socket("syncd"), d.socket("checkd")),
		).Replace(string(text)))
		d.write("syncd", fmt.Sprintf("[control]\nsocket = %q\nsaru = %q\n", d.socket("syncd"), l.dir+"/"+n.name+".sock"))
		d.write("checkd", fmt.Sprintf("[control]\nsocket = %q\n", d.socket("checkd")))
		d.setJoin()
		all = append(all, d)
	}
	return all
}

func (d *director) file(daemon string) string {
	return filepath.Join(filepath.Dir(d.conf), daemon+".toml")
}

func (d *director) socket(daemon string) string { return d.dir + "/" + d.name + daemon + ".sock" }

func (d *director) write(daemon, text string) {
	d.must(os.WriteFile(d.file(daemon), []byte(text), 0o600))
}

func (d *director) read(daemon string) string {
	text, err := os.ReadFile(d.file(daemon))
	d.must(err)
	return string(text)
}

func (d *director) setJoin(nodes ...*director) {
	var entries []string
	for _, n := range nodes {
		entries = append(entries, "'"+n.clusterAddr+"'")
	}
	d.write("saru", regexp.MustCompile(`join = .*`).ReplaceAllString(d.read("saru"), "join = ["+strings.Join(entries, ", ")+"]"))
}

// startOther starts syncd or checkd, and waits until it has its socket.
func (d *director) startOther(daemon string) {
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), otherDaemonEnv+"="+d.file(daemon))
	var log strings.Builder
	cmd.Stderr = &log
	d.must(inNamespace(d.ns, cmd.Start))
	d.others[daemon] = cmd
	d.Cleanup(func() {
		if d.killOther(daemon); d.Failed() {
			d.Logf("log of %s's %s:\n%s", d.name, daemon, log.String())
		}
	})
	d.eventually(daemon+" answers", func() string {
		if err := control.NewClient(d.socket(daemon)).Get(d.Context(), "/status", new(any)); err != nil {
			return err.Error()
		}
		return ""
	})
}

func (d *director) killOther(daemon string) {
	if cmd := d.others[daemon]; cmd != nil {
		cmd.Process.Kill()
		cmd.Wait()
		delete(d.others, daemon)
	}
}

func (d *director) startAll() {
	d.startOther("checkd")
	d.startOther("syncd")
	d.start()
}

func (d *director) stopAll() {
	d.stopCleanly(d.node)
	d.killOther("syncd")
	d.killOther("checkd")
}

// awaitPeers waits until syncd and checkd hear exactly the named directors, and miss none.
func (d *director) awaitPeers(names ...string) {
	d.Helper()
	d.eventually(fmt.Sprintf("%s has the peers %v", d.name, names), func() string {
		var s syncdapi.Status
		var c checkdapi.Status
		d.must(control.NewClient(d.socket("syncd")).Get(d.Context(), "/status", &s))
		d.must(control.NewClient(d.socket("checkd")).Get(d.Context(), "/status", &c))
		var ofSyncd, ofCheckd []string
		for _, p := range s.Peers {
			ofSyncd = append(ofSyncd, p.Name+strings.TrimPrefix(p.State, "up"))
		}
		for _, p := range c.Peers {
			ofCheckd = append(ofCheckd, p.Node)
		}
		slices.Sort(ofSyncd)
		slices.Sort(ofCheckd)
		if n := s.DropsByReason["own"]; n > 0 {
			d.Fatalf("%s's syncd has received %d of its own datagrams", d.name, n)
		}
		if !slices.Equal(ofSyncd, names) || !slices.Equal(ofCheckd, names) || !s.Synced || s.HearsNoPeer || len(s.UnheardPeers)+len(c.Problems) > 0 {
			return fmt.Sprintf("syncd has %v, misses %v, synced %v; checkd has %v, and says %q", ofSyncd, s.UnheardPeers, s.Synced, ofCheckd, c.Problems)
		}
		return ""
	})
}
