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

	"saru/internal/kernel/sysctl"
)

// vipsOnLo returns all virtual addresses and networks on lo.
func vipsOnLo(t *testing.T) (all []string) {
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
	marked, err := listOurVIPsOnLo(h)
	must(t, err)
	for _, v := range marked {
		if !v.IsSingleIP() {
			all = append(all, v.String())
		}
	}
	slices.Sort(all)
	return all
}

// crash closes a LAN's sockets without undoing its changes, as the death of its process would.
func (l *LAN) crash() {
	for _, f := range append([]*os.File{l.arpSocket, l.ndSocket, l.repeater.socket}, l.multicastSocket...) {
		if f != nil {
			f.Close()
		}
	}
	l.netlinkHandle.Close()
}

// When one of two LANs closes, the sysctls that both need must stay. Otherwise the kernel
// would answer ARP requests for the other LAN's address.
func TestSharedSysctlsStayUntilLastLANCloses(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		eth0, err := netlink.LinkByName("eth0")
		must(t, err)
		must(t, netlink.AddrAdd(eth0, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix("10.9.0.2/24"))}))
		before := readARPSysctls(t)
		changes, err := OpenChanges("")
		must(t, err)
		cfg, other := testConfig(), testConfig()
		other.VIPs, other.MAC = hostPrefixes(netip.MustParseAddr("10.9.0.107")), net.HardwareAddr{2, 0, 0x5e, 0, 1, 7}
		cfg.Changes, other.Changes = changes, changes
		first, err := Open(cfg)
		must(t, err)
		second, err := Open(other)
		must(t, err)
		must(t, first.Close())
		found, err := Probe(context.Background(), "wire", []netip.Addr{vip, other.VIPs[0].Addr()}, 300*time.Millisecond)
		if must(t, err); len(found) > 0 {
			t.Errorf("the kernel answers for %v; sysctls %v", found, readARPSysctls(t))
		}
		if got := vipsOnLo(t); !slices.Equal(got, []string{"10.9.0.107/32"}) {
			t.Errorf("on lo: %v", got)
		}
		must(t, second.Close())
		if got := readARPSysctls(t); got != before || len(vipsOnLo(t)) > 0 {
			t.Errorf("sysctls %v, before %v; on lo: %v", got, before, vipsOnLo(t))
		}
	})
}

// After a crash and a new configuration, the changes that are still needed stay, whichever
// state file lists them. Tidy undoes the rest, and leaves the operator's addresses.
func TestTidyUndoesOnlyUnneededChangesAfterCrash(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		dir := t.TempDir()
		first, second := filepath.Join(dir, "saru.lan.json"), filepath.Join(dir, "saru.sock.7.lan.json")
		redirects := ipv4SysctlPath("eth0", "send_redirects")
		must(t, sysctl.Write(redirects, "1"))
		before := readARPSysctls(t)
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
		a, b := testConfig(), testConfig()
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
		if got := vipsOnLo(t); !slices.Equal(got, []string{"10.9.0.100/32", "192.0.2.1/32", "2001:db8:9::100/128"}) {
			t.Errorf("on lo: %v", got)
		}
		if v, err := sysctl.Read(redirects); err != nil || v != "1" || readARPSysctls(t) != openARPSysctls {
			t.Errorf("send_redirects %s, %v; the others %v", v, err, readARPSysctls(t))
		}

		// Without the state file, Tidy still finds the addresses that have our label, and from
		// Linux 5.18 on the IPv6 address too.
		l.crash()
		must(t, os.Remove(first))
		changes, err = OpenChanges(first)
		must(t, err)
		undone, err = changes.Tidy()
		if must(t, err); !slices.Contains(undone, "10.9.0.100/32 on lo") || len(undone) > 2 {
			t.Errorf("without the file, undone: %v", undone)
		}

		l, err = Open(a)
		must(t, err)
		must(t, l.Close())
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("files left: %v, %v", left, err)
		}
		// The original value was lost with the file.
		must(t, sysctl.Write(arpSysctlKeys[0], before[0]))
	})
}

// A change that cannot be undone stays in the file for the next start.
func TestFailedUndoStaysInStateFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "lan.json")
	// The key names a directory, so reading it fails.
	must(t, os.WriteFile(file, []byte(`{"Sysctls":{"net/ipv4/conf/all":{"Old":"0","New":"1"}},"Local":[]}`), 0o600))
	changes, err := OpenChanges(file)
	must(t, err)
	if _, err := changes.undoUnneededLocked(nil); err == nil || !strings.Contains(err.Error(), "net/ipv4/conf/all") {
		t.Errorf("undo: %v", err)
	}
	if _, err := os.Stat(file); errors.Is(err, os.ErrNotExist) {
		t.Error("the file is gone")
	}
}

// A corrupt state file does not prevent the start. It is kept for the operator, and the other
// files are still read.
func TestCorruptStateFileIsSetAside(t *testing.T) {
	// The field Routes stands for one that a later version added.
	const good = `{"Sysctls":{"net/ipv4/conf/eth0/arp_ignore":{"Old":"0","New":"1"}},"Local":["10.9.0.100/32"],"Routes":[]}`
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
		if kept, err := os.ReadFile(file + corruptFileSuffix); err != nil || string(kept) != text {
			t.Errorf("%s: kept %q, %v", name, kept, err)
		}
	}
}

// No content of the state file can make us write to anything but an interface's sysctls, or
// remove an invalid address.
func FuzzParseState(f *testing.F) {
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
		if s.Sysctls["net/ipv4/conf/all/x"] = (sysctlChange{"0", "1"}); len(s.Sysctls) == 0 {
			t.Error("no change can be noted")
		}
	})
}

// A LAN opens and closes correctly even if its state file cannot be written, as on a full
// disk.
func TestOpenSucceedsWithUnwritableStateFile(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		cfg, before := testConfig(), readARPSysctls(t)
		cfg.State = filepath.Join(t.TempDir(), "lan.json")
		// This directory blocks the temporary file.
		must(t, os.Mkdir(cfg.State+".new", 0o700))
		l, err := Open(cfg)
		must(t, err)
		if l.changes.SaveError() == nil {
			t.Error("nothing is said of it")
		}
		must(t, l.Close())
		if got := readARPSysctls(t); got != before || len(vipsOnLo(t)) > 0 {
			t.Errorf("after the end: sysctls %v, before %v; on lo %v", got, before, vipsOnLo(t))
		}
	})
}

// Other programs add and remove addresses constantly, as on a container host. The kernel sends
// an address list in parts, and marks the dump as interrupted if the list changes in between.
func TestOpenSucceedsWhileOtherAddressesChange(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		must(t, err)
		defer h.Close()
		wire, err := h.LinkByName("wire")
		must(t, err)
		at := func(i int) *netlink.Addr {
			return &netlink.Addr{IPNet: ipNet(netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 0, byte(i >> 8), byte(i)}), 32))}
		}
		// So many addresses make the dump longer than one part.
		for i := range 1000 {
			must(t, h.AddrAdd(wire, at(i)))
		}
		stop, done := make(chan struct{}), make(chan error)
		go func() {
			var err error
			defer func() { done <- err }()
			for err == nil {
				select {
				case <-stop:
					return
				default:
				}
				if err = h.AddrAdd(wire, at(1000)); err == nil {
					err = h.AddrDel(wire, at(1000))
				}
			}
		}()
		before := readARPSysctls(t)
		n := 0
		for end := time.Now().Add(2 * time.Second); time.Now().Before(end) && !t.Failed(); n++ {
			changes, err := OpenChanges("")
			must(t, err)
			cfg := testConfig()
			cfg.Changes = changes
			l, err := Open(cfg)
			if err != nil {
				t.Errorf("open, try %d: %v", n, err)
				break
			}
			if _, err := changes.Tidy(); err != nil {
				t.Errorf("tidy, try %d: %v", n, err)
			}
			if _, err := HostAddrs(); err != nil {
				t.Errorf("addresses, try %d: %v", n, err)
			}
			must(t, l.Close())
		}
		t.Log(n, "tries")
		close(stop)
		must(t, <-done)
		if got := readARPSysctls(t); got != before || len(vipsOnLo(t)) > 0 {
			t.Errorf("sysctls %v, before %v; on lo: %v", got, before, vipsOnLo(t))
		}
	})
}
