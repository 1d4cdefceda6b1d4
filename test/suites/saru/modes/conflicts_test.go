package modes

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"saru/internal/seal"
	"saru/test/lib/sarulab"
)

// A host that claims a virtual address and is no director is reported once. A director that
// serves goes on, and a new one stays out while the claims last.
func TestAddressConflictIsReported(t *testing.T) {
	for _, mode := range []string{"flood", "forward"} {
		t.Run(mode, func(t *testing.T) { testAddressConflict(t, mode) })
	}
}

func testAddressConflict(t *testing.T, mode string) {
	l := sarulab.New(t, 2, "")
	l.EditConfig("[share]", fmt.Sprintf("[share]\nmode = %q", mode))
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.Start()
	l.AwaitBuckets("one serves", l.SharedBy(1))
	other := l.NewNS()
	l.Plug(other, "br0", "other", "10.9.0.9")
	mac := net.HardwareAddr{2, 0, 0, 0, 0, 0x77}
	annoy := func() {
		l.Must(sarulab.InNamespace(other, func() error { return sarulab.ClaimAddress(netip.MustParseAddr("10.9.0.100"), mac) }))
	}
	d2.Start()
	for range 5 {
		annoy()
	}
	l.AwaitBuckets("it is named", func(open map[string]int) bool {
		annoy()
		st, err := d1.Status()
		return err == nil && len(st.AddressConflicts) == 1 && st.AddressConflicts[0].MAC == mac.String() && st.AddressConflicts[0].Addr == "10.9.0.100" &&
			st.AddressConflictCount >= 5 && open["d1"] == 256
	})
	out, err := d1.Saru("events")
	l.Must(err)
	if n := strings.Count(out, "02:00:00:00:00:77 claims 10.9.0.100"); n != 1 {
		t.Errorf("%d events of the conflict, want 1:\n%s", n, out)
	}
	l.AwaitBuckets("the newcomer stays out", func(open map[string]int) bool {
		annoy()
		st, err := d2.Status()
		return err == nil && st.State == "joining" && strings.Contains(st.StateReason, "sends no heartbeats")
	})
	l.AwaitBuckets("two share when it has stopped", l.SharedBy(2))
	// Directors are not reported as conflicts, although in mode forward each has its own MAC.
	l.StopCleanly(d1)
	l.AwaitBuckets("the other is the master", l.SharedBy(1))
	d1.Start()
	l.AwaitBuckets("two share again", l.SharedBy(2))
	if st, err := d1.Status(); err != nil || len(st.AddressConflicts) > 0 {
		t.Errorf("after a new start: conflicts %v, %v", st.AddressConflicts, err)
	}
	if st, err := d2.Status(); err != nil || len(st.AddressConflicts) != 1 {
		t.Errorf("on the master: conflicts %v, %v", st.AddressConflicts, err)
	}
}

// A peer with another key, cluster name or share configuration, or with the same node name, is
// reported on both sides. It does not disturb the director that serves.
func TestIncompatiblePeerIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		change func(text string, l *sarulab.Lab) string
		// wantText is a text that the status of both directors must show.
		wantText string
	}{
		"another share": {
			func(text string, _ *sarulab.Lab) string {
				return strings.Replace(text, `interface = "eth0"`, "interface = \"eth0\"\nbuckets = 128", 1)
			}, "share configuration",
		},
		"another key": {
			func(text string, l *sarulab.Lab) string {
				l.Must(os.WriteFile(l.Dir+"/other.key", []byte(seal.NewKey()+"\n"), 0o600))
				return strings.Replace(text, l.Dir+"/key", l.Dir+"/other.key", 1)
			}, "another key",
		},
		"its own name": {
			func(text string, _ *sarulab.Lab) string {
				return strings.Replace(text, `node = "d2"`, `node = "d1"`, 1)
			}, "uses this node's name",
		},
		"another cluster": {
			func(text string, _ *sarulab.Lab) string {
				return strings.Replace(text, `name = "lab"`, `name = "lob"`, 1)
			}, "another cluster",
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := sarulab.New(t, 2, "")
			d1, d2 := l.Nodes[0], l.Nodes[1]
			b, err := os.ReadFile(d2.Conf)
			l.Must(err)
			l.Must(os.WriteFile(d2.Conf, []byte(c.change(string(b), l)), 0o600))
			d1.Start()
			l.AwaitBuckets("one serves", l.SharedBy(1))
			d2.Start()
			both := map[string]string{}
			defer func() { t.Log(both["d1"], "\n", both["d2"]) }()
			l.AwaitBuckets("both name the other", func(open map[string]int) bool {
				for _, n := range l.Nodes {
					both[n.Name], _ = n.Saru("status")
				}
				return strings.Contains(both["d1"], c.wantText) && strings.Contains(both["d2"], c.wantText) && open["d1"] == 256 && open["d2"] == 0
			})
			time.Sleep(5 * sarulab.Pace.Lease)
			l.AwaitBuckets("who serves goes on, alone", func(open map[string]int) bool { return open["d1"] == 256 && open["d2"] == 0 })
		})
	}
}

// A VRRP router on the LAN may use the same MAC.
func TestSharedMACInVRRPRangeCausesWarning(t *testing.T) {
	l := sarulab.NewFlooded(t, 1)
	d := l.Nodes[0]
	l.EditConfig("[share]", "[share]\nmac = '00:00:5e:00:01:c9'")
	if out, err := d.Saru("check"); err != nil || !strings.Contains(out, "VRRP router 201") {
		t.Fatalf("check: %v, %s", err, out)
	}
	d.Start()
	d.AwaitWarning("VRRP router 201")
}

// A real server has the virtual addresses on lo, and lacks the sysctls that keep it from answering ARP.
func TestRealServerThatAnswersARPIsNamedOnce(t *testing.T) {
	l := sarulab.New(t, 2, "")
	l.EditConfig(`["10.9.0.100"]`, `["10.9.0.100", "10.9.0.101"]`)
	l.Start()
	server, mac := l.NewNS(), net.HardwareAddr{2, 0, 0, 0, 0, 0x22}
	l.Plug(server, "br0", "server", "10.9.0.22")
	l.Script(server, "ip link set eth0 address %v; ip addr add 10.9.0.100/32 dev lo; ip addr add 10.9.0.101/32 dev lo", mac)
	// Only d2 knows the server's own address.
	l.Script(l.Nodes[1].NS, "ip neigh replace 10.9.0.22 lladdr %v dev eth0", mac)
	for _, vip := range []string{"10.9.0.100", "10.9.0.101"} {
		l.Must(sarulab.InNamespace(server, func() error { return sarulab.ClaimAddress(netip.MustParseAddr(vip), mac) }))
	}
	l.AwaitHealthTextEverywhere(1, "(d1, d2: 10.9.0.22 at 02:00:00:00:00:22 claims 10.9.0.100 and 10.9.0.101 but is not a director of this cluster): a real server keeps the address")
}
