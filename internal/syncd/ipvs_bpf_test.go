package syncd

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"saru/internal/privilege"
	"saru/internal/syncd/kernel"
	"saru/internal/syncd/settings"
	"saru/internal/testnet"
)

// envBPF makes a director call preferBPF.
const envBPF = "SYNCD_TEST_BPF"

// preferBPF puts BPF first in "auto". The result drops capabilities, as cmd/syncd does when
// it is ready.
func preferBPF() (ready func()) {
	kernel.AutoPrefersBPF = true
	return func() {
		if err := privilege.Keep(unix.CAP_NET_ADMIN, unix.CAP_NET_RAW); err != nil && !errors.Is(err, privilege.ErrNotSupported) {
			panic(err)
		}
	}
}

// newBPFLAN is a realLAN whose daemons run on BPF, with these keys of [kernel].
func newBPFLAN(t *testing.T, keys string) *realLAN {
	if os.Getenv("SARU_LAB_KERNEL") == "" {
		t.Skip("tracing programs change the whole kernel: they are loaded in the lab's guests only")
	}
	t.Setenv(envBPF, "1")
	l := newRealLAN(t)
	l.more = "[kernel]\n" + keys
	l.startOn(kernel.SourceBPF)
	t.Cleanup(func() { setFtrace(t, "1") })
	return l
}

// setFtrace stops or starts all tracing programs of the guest.
func setFtrace(t *testing.T, enabled string) {
	must(t, os.WriteFile("/proc/sys/kernel/ftrace_enabled", []byte(enabled), 0))
}

// check runs "syncd check" on d1.
func (l *realLAN) check() (string, error) {
	var out strings.Builder
	err := testnet.Within(l.Nodes[0], func() error {
		s, err := settings.Load(filepath.Join(l.dir, "d1.toml"))
		if err != nil {
			return err
		}
		return Check(&out, s)
	})
	return out.String(), err
}

func TestBPFMirrorsFromTheFirstPacket(t *testing.T) {
	l := newBPFLAN(t, "source = 'bpf'\ndefer = '200ms'")
	if threads := l.run(0, "ipvsadm", "-L", "--daemon"); strings.Contains(threads, "master") {
		t.Errorf("want only the backup thread: %s", threads)
	}
	l.mirrorsHalfOpen(t)
	l.defersFirstPackets(t)
}

func TestBPFStopsAndReturnsUnderTraffic(t *testing.T) {
	l := newBPFLAN(t, "source = 'bpf'")
	degraded := func(why string) {
		testnet.Await(t, "status says "+why, func() bool { return strings.Contains(l.status(0).Degraded, why) })
	}
	stop := func() { setFtrace(t, "0"); degraded("ftrace_enabled") }
	start := func() { setFtrace(t, "1"); l.awaitSource(kernel.SourceBPF) }
	l.keepsConnections(t, []func(){stop, start}, func() {
		l.run(0, "nft", "add table ip wall { chain in { type filter hook input priority 0; iif lo udp dport 8848 drop; }; }")
		degraded("injection")
		l.run(0, "nft", "delete table ip wall")
		l.awaitSource(kernel.SourceBPF)
	})

	if out, err := l.check(); err != nil || !strings.Contains(out, "BPF            yes") {
		t.Errorf("check: %v\n%s", err, out)
	}
	setFtrace(t, "0")
	if out, err := l.check(); err == nil || !strings.Contains(err.Error(), "ftrace_enabled") {
		t.Errorf("check without ftrace: %v\n%s", err, out)
	}
}

func TestBPFGivesWayToTheNextSource(t *testing.T) {
	l := newBPFLAN(t, "source = 'auto'")
	gaveWay := func() {
		l.awaitSource(kernel.SourceDaemon)
		if warnings := strings.Join(l.status(0).Warnings, "\n"); !strings.Contains(warnings, "ftrace_enabled") {
			t.Errorf("status does not say why: %q", warnings)
		}
	}
	whileRunning := func() { setFtrace(t, "0"); gaveWay() }
	atStart := func() { l.stop(0); l.start(0); l.synced(0); gaveWay() }
	l.keepsConnections(t, []func(){whileRunning}, atStart)
}
