package lan

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/sysctl"
)

// onLo returns all virtual addresses and networks of lo.
func onLo(t *testing.T) (all []string) {
	lo, err := netlink.LinkByName("lo")
	must(t, err)
	addrs, err := netlink.AddrList(lo, unix.AF_UNSPEC)
	must(t, err)
	for _, a := range addrs {
		if !a.IP.IsLoopback() {
			all = append(all, a.IPNet.String())
		}
	}
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	must(t, err)
	defer h.Close()
	marked, err := markedLocal(h)
	must(t, err)
	for _, v := range marked {
		if !v.IsSingleIP() {
			all = append(all, v.String())
		}
	}
	slices.Sort(all)
	return all
}

// crash ends a LAN as the end of its process does.
func (l *LAN) crash() {
	for _, f := range []*os.File{l.arp, l.nd, l.groups} {
		if f != nil {
			f.Close()
		}
	}
	l.handle.Close()
}

// Of two LANs that need the same sysctls one closes: the kernel must go on
// leaving ARP requests for the other's address alone.
func TestOneOfTwoLANsCloses(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		eth0, err := netlink.LinkByName("eth0")
		must(t, err)
		must(t, netlink.AddrAdd(eth0, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix("10.9.0.2/24"))}))
		before := values(t)
		changes, err := OpenChanges("")
		must(t, err)
		cfg, other := config(), config()
		other.VIPs, other.MAC = hosts(netip.MustParseAddr("10.9.0.107")), net.HardwareAddr{2, 0, 0x5e, 0, 1, 7}
		cfg.Changes, other.Changes = changes, changes
		first, err := Open(cfg)
		must(t, err)
		second, err := Open(other)
		must(t, err)
		must(t, first.Close())
		found, err := Probe(context.Background(), "wire", []netip.Addr{vip, other.VIPs[0].Addr()}, 300*time.Millisecond)
		if must(t, err); len(found) > 0 {
			t.Errorf("the kernel answers for %v; sysctls %v", found, values(t))
		}
		if got := onLo(t); !slices.Equal(got, []string{"10.9.0.107/32"}) {
			t.Errorf("on lo: %v", got)
		}
		must(t, second.Close())
		if got := values(t); got != before || len(onLo(t)) > 0 {
			t.Errorf("sysctls %v, before %v; on lo: %v", got, before, onLo(t))
		}
	})
}

// After a crash the LANs of another configuration keep what they need of what is
// there, whichever file has it, and the rest goes at once. What the operator has
// put there stays.
func TestAfterCrashOtherLANs(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		dir := t.TempDir()
		first, second := filepath.Join(dir, "saru.lan.json"), filepath.Join(dir, "saru.sock.7.lan.json")
		redirects := conf("eth0", "send_redirects")
		must(t, sysctl.Write(redirects, "1"))
		before := values(t)
		lo, err := netlink.LinkByName("lo")
		must(t, err)
		must(t, netlink.AddrAdd(lo, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix("192.0.2.1/32"))}))

		// Each LAN had a file of its own, as in releases without Changes.
		prefixes := func(texts ...string) (all []netip.Prefix) {
			for _, s := range texts {
				all = append(all, netip.MustParsePrefix(s))
			}
			return all
		}
		a, b := config(), config()
		a.State, a.VIPs, a.NoRedirects = first, prefixes("10.9.0.99/32", "10.9.7.0/24", "2001:db8:9::99/128"), true
		b.State, b.VIPs, b.MAC = second, prefixes("10.9.0.100/32", "2001:db8:9::100/128", "2001:db8:7::/64"), net.HardwareAddr{2, 0, 0x5e, 0, 1, 7}
		for _, cfg := range []Config{a, b} {
			l, err := Open(cfg)
			must(t, err)
			l.crash()
		}

		changes, err := OpenChanges(first, second, filepath.Join(dir, "none"))
		must(t, err)
		b.Changes, b.VIPs = changes, b.VIPs[:2]
		l, err := Open(b)
		must(t, err)
		undone, err := changes.Tidy()
		must(t, err)
		if len(undone) != 6 || !slices.Contains(undone, "10.9.7.0/24 on lo") || !slices.Contains(undone, "net.ipv4.conf.all.send_redirects") {
			t.Errorf("undone: %v", undone)
		}
		if got := onLo(t); !slices.Equal(got, []string{"10.9.0.100/32", "192.0.2.1/32", "2001:db8:9::100/128"}) {
			t.Errorf("on lo: %v", got)
		}
		if v, err := sysctl.Read(redirects); err != nil || v != "1" || values(t) != [4]string{"1", "2", "1", "2"} {
			t.Errorf("send_redirects %s, %v; the others %v", v, err, values(t))
		}

		// The file is lost: what has a mark is found.
		l.crash()
		must(t, os.Remove(first))
		changes, err = OpenChanges(first)
		must(t, err)
		undone, err = changes.Tidy()
		if must(t, err); len(undone) != 1 || undone[0] != "10.9.0.100/32 on lo" {
			t.Errorf("without the file, undone: %v", undone)
		}

		l, err = Open(a)
		must(t, err)
		must(t, l.Close())
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("files left: %v, %v", left, err)
		}
		must(t, sysctl.Write(watched[0], before[0])) // lost with the file
	})
}

// What cannot be undone stays in the file, for the next start.
func TestUndoneLater(t *testing.T) {
	file := filepath.Join(t.TempDir(), "lan.json")
	must(t, os.WriteFile(file, []byte(`{"Sysctls":{"net/ipv4/conf/all":{"Old":"0","New":"1"}},"Local":[]}`), 0o600)) // a directory
	changes, err := OpenChanges(file)
	must(t, err)
	if _, err := changes.undoLocked(nil); err == nil || !strings.Contains(err.Error(), "net/ipv4/conf/all") {
		t.Errorf("undo: %v", err)
	}
	if _, err := os.Stat(file); errors.Is(err, os.ErrNotExist) {
		t.Error("the file is gone")
	}
}

// A state file that cannot be read keeps nobody from starting. It is kept for
// people, and others are read all the same.
func TestDamagedStateFile(t *testing.T) {
	const good = `{"Sysctls":{"net/ipv4/conf/eth0/arp_ignore":{"Old":"0","New":"1"}},"Local":["10.9.0.100/32"],"Routes":[]}` // of a later version
	for name, text := range map[string]string{
		"empty": "", "cut off": good[:40], "no address": `{"Local":["x"]}`, "an empty address": `{"Local":[""]}`, "not a sysctl": `{"Sysctls":{"../../etc/passwd":{"Old":"x","New":"y"}}}`,
		"another sysctl": `{"Sysctls":{"net/ipv4/conf/../../../kernel/core_pattern":{"Old":"0","New":"1"}}}`,
	} {
		dir := t.TempDir()
		file, other := filepath.Join(dir, "saru.lan.json"), filepath.Join(dir, "saru.inside.json")
		must(t, os.WriteFile(file, []byte(text), 0o600))
		must(t, os.WriteFile(other, []byte(good), 0o600))
		changes, err := OpenChanges(file, other)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if len(changes.Damaged) != 1 || len(changes.state.Sysctls) != 1 || len(changes.state.Local) != 1 {
			t.Errorf("%s: damaged %v, %+v", name, changes.Damaged, changes.state)
		}
		if kept, err := os.ReadFile(file + unreadable); err != nil || string(kept) != text {
			t.Errorf("%s: kept %q, %v", name, kept, err)
		}
	}
}

// Whatever is in the file, nothing but an interface's sysctls is written, and
// nothing but addresses removed.
func FuzzState(f *testing.F) {
	f.Add([]byte(`{"Sysctls":{"net/ipv4/conf/eth0/arp_ignore":{"Old":"0","New":"1"}},"Local":["10.9.0.100/32","2001:db8::/64"]}`))
	f.Add([]byte(`{"Sysctls":{"net/ipv4/conf/../../../kernel/core_pattern":{"Old":"0","New":"1"}},"Local":["",null]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := parseState(b)
		if err != nil {
			return
		}
		for key := range s.Sysctls {
			if file := filepath.Clean(sysctl.Path(key)); !strings.HasPrefix(file, "/proc/sys/net/ipv4/conf/") {
				t.Errorf("%q would be written to %s", key, file)
			}
		}
		for _, vip := range s.Local {
			if n := ipNet(vip); len(n.IP) == 0 || len(n.Mask) != len(n.IP) {
				t.Errorf("%v would be removed as %v", vip, n)
			}
		}
		if s.Sysctls["net/ipv4/conf/all/x"] = (change{"0", "1"}); len(s.Sysctls) == 0 {
			t.Error("no change can be noted")
		}
	})
}

// A director serves though its changes cannot be noted, for instance on a full disk.
func TestStateFileCannotBeWritten(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		cfg, before := config(), values(t)
		cfg.State = filepath.Join(t.TempDir(), "lan.json")
		must(t, os.Mkdir(cfg.State+".new", 0o700)) // where it is written first
		l, err := Open(cfg)
		must(t, err)
		if l.changes.SaveError() == nil {
			t.Error("nothing is said of it")
		}
		must(t, l.Close())
		if got := values(t); got != before || len(onLo(t)) > 0 {
			t.Errorf("after the end: sysctls %v, before %v; on lo %v", got, before, onLo(t))
		}
	})
}
