package main

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"saru/internal/seal"
)

// claimAddress sends an ARP announcement that addr is at mac.
func claimAddress(addr netip.Addr, mac net.HardwareAddr) error {
	return sendFrame(arpAnnouncement(addr, mac))
}

// arpAnnouncement returns a broadcast ARP announcement (RFC 5227 section 2.3).
func arpAnnouncement(addr netip.Addr, mac net.HardwareAddr) []byte {
	frame := append(net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}, mac...)
	frame = append(frame, "\x08\x06\x00\x01\x08\x00\x06\x04\x00\x01"...)
	frame = append(frame, mac...)
	frame = append(frame, addr.AsSlice()...)
	frame = append(frame, make([]byte, 6)...)
	return append(frame, addr.AsSlice()...)
}

// A host that claims a virtual address and is no director is reported once. A director that
// serves goes on, and a new one stays out while the claims last.
func TestAddressConflictIsReported(t *testing.T) {
	for _, mode := range []string{"flood", "forward"} {
		t.Run(mode, func(t *testing.T) { testAddressConflict(t, mode) })
	}
}

func testAddressConflict(t *testing.T, mode string) {
	l := newLab(t, 2, "")
	l.editConfig("[share]", fmt.Sprintf("[share]\nmode = %q", mode))
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	l.awaitBuckets("one serves", l.sharedBy(1))
	other := l.newNS()
	l.plug(other, "br0", "other", "10.9.0.9")
	mac := net.HardwareAddr{2, 0, 0, 0, 0, 0x77}
	annoy := func() {
		l.must(inNamespace(other, func() error { return claimAddress(netip.MustParseAddr("10.9.0.100"), mac) }))
	}
	d2.start()
	for range 5 {
		annoy()
	}
	l.awaitBuckets("it is named", func(open map[string]int) bool {
		annoy()
		st, err := d1.status()
		return err == nil && len(st.AddressConflicts) == 1 && st.AddressConflicts[0].MAC == mac.String() && st.AddressConflicts[0].Addr == "10.9.0.100" &&
			st.AddressConflictCount >= 5 && open["d1"] == 256
	})
	out, err := d1.saru("events")
	l.must(err)
	if n := strings.Count(out, "02:00:00:00:00:77 claims 10.9.0.100"); n != 1 {
		t.Errorf("%d events of the conflict, want 1:\n%s", n, out)
	}
	l.awaitBuckets("the newcomer stays out", func(open map[string]int) bool {
		annoy()
		st, err := d2.status()
		return err == nil && st.State == "joining" && strings.Contains(st.StateReason, "sends no heartbeats")
	})
	l.awaitBuckets("two share when it has stopped", l.sharedBy(2))
	// Directors are not reported as conflicts, although in mode forward each has its own MAC.
	l.stopCleanly(d1)
	l.awaitBuckets("the other is the master", l.sharedBy(1))
	d1.start()
	l.awaitBuckets("two share again", l.sharedBy(2))
	if st, err := d1.status(); err != nil || len(st.AddressConflicts) > 0 {
		t.Errorf("after a new start: conflicts %v, %v", st.AddressConflicts, err)
	}
	if st, err := d2.status(); err != nil || len(st.AddressConflicts) != 1 {
		t.Errorf("on the master: conflicts %v, %v", st.AddressConflicts, err)
	}
}

// A peer with another key, cluster name or share configuration, or with the same node name, is
// reported on both sides. It does not disturb the director that serves.
func TestIncompatiblePeerIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		change func(text string, l *lab) string
		// wantText is a text that the status of both directors must show.
		wantText string
	}{
		"another share": {
			func(text string, _ *lab) string {
				return strings.Replace(text, `interface = "eth0"`, "interface = \"eth0\"\nbuckets = 128", 1)
			}, "share configuration",
		},
		"another key": {
			func(text string, l *lab) string {
				l.must(os.WriteFile(l.dir+"/other.key", []byte(seal.NewKey()+"\n"), 0o600))
				return strings.Replace(text, l.dir+"/key", l.dir+"/other.key", 1)
			}, "another key",
		},
		"its own name": {
			func(text string, _ *lab) string { return strings.Replace(text, `node = "d2"`, `node = "d1"`, 1) }, "uses this node's name",
		},
		"another cluster": {
			func(text string, _ *lab) string { return strings.Replace(text, `name = "lab"`, `name = "lob"`, 1) }, "another cluster",
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, 2, "")
			d1, d2 := l.nodes[0], l.nodes[1]
			b, err := os.ReadFile(d2.conf)
			l.must(err)
			l.must(os.WriteFile(d2.conf, []byte(c.change(string(b), l)), 0o600))
			d1.start()
			l.awaitBuckets("one serves", l.sharedBy(1))
			d2.start()
			both := map[string]string{}
			defer func() { t.Log(both["d1"], "\n", both["d2"]) }()
			l.awaitBuckets("both name the other", func(open map[string]int) bool {
				for _, n := range l.nodes {
					both[n.name], _ = n.saru("status")
				}
				return strings.Contains(both["d1"], c.wantText) && strings.Contains(both["d2"], c.wantText) && open["d1"] == 256 && open["d2"] == 0
			})
			time.Sleep(5 * pace.lease)
			l.awaitBuckets("who serves goes on, alone", func(open map[string]int) bool { return open["d1"] == 256 && open["d2"] == 0 })
		})
	}
}

// A VRRP router on the LAN may use the same MAC.
func TestSharedMACInVRRPRangeCausesWarning(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	l.editConfig("[share]", "[share]\nmac = '00:00:5e:00:01:c9'")
	if out, err := d.saru("check"); err != nil || !strings.Contains(out, "VRRP router 201") {
		t.Fatalf("check: %v, %s", err, out)
	}
	d.start()
	d.awaitWarning("VRRP router 201")
}

// A real server has the virtual addresses on lo, and lacks the sysctls that keep it from answering ARP.
func TestRealServerThatAnswersARPIsNamedOnce(t *testing.T) {
	l := newLab(t, 2, "")
	l.editConfig(`["10.9.0.100"]`, `["10.9.0.100", "10.9.0.101"]`)
	l.start()
	server, mac := l.newNS(), net.HardwareAddr{2, 0, 0, 0, 0, 0x22}
	l.plug(server, "br0", "server", "10.9.0.22")
	l.script(server, "ip link set eth0 address %v; ip addr add 10.9.0.100/32 dev lo; ip addr add 10.9.0.101/32 dev lo", mac)
	// Only d2 knows the server's own address.
	l.script(l.nodes[1].ns, "ip neigh replace 10.9.0.22 lladdr %v dev eth0", mac)
	for _, vip := range []string{"10.9.0.100", "10.9.0.101"} {
		l.must(inNamespace(server, func() error { return claimAddress(netip.MustParseAddr(vip), mac) }))
	}
	l.awaitHealthTextEverywhere(1, "(d1, d2: 10.9.0.22 at 02:00:00:00:00:22 claims 10.9.0.100 and 10.9.0.101 but is not a director of this cluster): a real server keeps the address")
}
