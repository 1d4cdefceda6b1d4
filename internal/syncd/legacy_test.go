package syncd

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"saru/internal/syncd/settings"
	"saru/test/lib/fixture/sourcetest"
	"saru/test/lib/fixture/syncdtest"
	"saru/test/lib/testnet"
)

const envFakeKernel = "SYNCD_TEST_FAKE_KERNEL"

// runOnFakeKernel is the whole daemon without IPVS. Its state is beside its configuration.
func runOnFakeKernel(ctx context.Context, path string) error {
	s, err := settings.Load(path)
	if err != nil {
		return err
	}
	os.Setenv("STATE_DIRECTORY", filepath.Dir(path))
	return Run(ctx, slog.New(slog.NewTextHandler(os.Stderr, nil)), s, Options{Kernel: sourcetest.New()})
}

// A migratingPair is two syncds with [legacy]. A plain file stands for the socket of a saru that runs, or has crashed.
type migratingPair struct {
	*daemons
	saruSocket string
}

func newMigratingPair(t *testing.T) migratingPair {
	t.Parallel()
	l := newDaemons(t, 2, envFakeKernel)
	p := migratingPair{l, filepath.Join(l.dir, "saru.sock")}
	must(t, os.WriteFile(p.saruSocket, nil, 0o600))
	l.sync = "peers = ['10.97.0.1', '10.97.0.2']\n"
	l.control = fmt.Sprintf("saru = %q\nmetrics = ''\n", p.saruSocket)
	l.extraConfig = legacySection
	return p
}

// holdVirtualIP does what keepalived does on its master.
func (p migratingPair) holdVirtualIP(i int) {
	p.run(i, "ip", "link", "add", "lan", "type", "veth")
	p.run(i, "ip", "address", "add", syncdtest.VIP.Addr().String(), "dev", "lan")
}

// hasLegacyState reports whether the socket and the status agree that the protocol is open, or closed.
func (p migratingPair) hasLegacyState(i int, isOpen bool) bool {
	st := p.status(i)
	return st.Synced && st.Legacy.IsClosed != isOpen && strings.Contains(p.run(i, "ss", "-Huln"), ":8848") == isOpen
}

func (p migratingPair) awaitLegacy(i int, isOpen bool) {
	p.t.Helper()
	testnet.Await(p.t, fmt.Sprintf("d%d's legacy sync is open: %t", i+1, isOpen), func() bool { return p.hasLegacyState(i, isOpen) })
}

// expectLegacyStays lasts longer than syncd takes to act.
func (p migratingPair) expectLegacyStays(i int, isOpen bool, why string) {
	p.t.Helper()
	for end := time.Now().Add(4 * time.Second); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		if !p.hasLegacyState(i, isOpen) {
			p.t.Fatalf("%s, d%d's legacy sync must be open: %t; the status is %+v", why, i+1, isOpen, p.status(i).Legacy)
		}
	}
}

func TestLegacySyncIsOpenOnlyForMigrationAndTheWayBack(t *testing.T) {
	p := newMigratingPair(t)
	p.start(0)
	p.awaitSynced(0)
	p.expectLegacyStays(0, true, "while d2 runs keepalived")
	p.start(1)
	p.awaitLegacy(0, false)
	p.awaitLegacy(1, false)

	p.holdVirtualIP(0)
	must(t, os.Remove(p.saruSocket))
	p.expectLegacyStays(0, false, "while only saru is stopped")
	p.stop(1)
	p.awaitLegacy(0, true)
	p.start(1)
	p.awaitLegacy(0, false)

	// A syncd that has never seen saru is one beside keepalived's VRRP, whose peer reboots.
	p.stop(1)
	p.stop(0)
	p.start(0)
	p.awaitSynced(0)
	p.expectLegacyStays(0, false, "where saru has never run")
}

func TestLegacySyncStaysClosedWhilePeerIsDown(t *testing.T) {
	p := newMigratingPair(t)
	p.start(0)
	p.start(1)
	p.awaitLegacy(0, false)
	p.stop(1)
	testnet.Await(t, "d1 misses d2", func() bool { return len(p.status(0).UnheardPeers) > 0 })
	p.expectLegacyStays(0, false, "while d2 is down")
	p.run(0, "ip", "address", "add", syncdtest.VIP.Addr().String(), "dev", "lo")
	must(t, os.Remove(p.saruSocket))
	p.expectLegacyStays(0, false, "while d2 is down and saru is stopped")

	// After a reboot, syncd starts before saru.
	p.stop(0)
	p.start(0)
	p.awaitSynced(0)
	p.expectLegacyStays(0, false, "after a restart while d2 is down")
}
