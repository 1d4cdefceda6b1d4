package install

import (
	"fmt"
	"strings"
	"testing"

	"saru/internal/saru/api"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

func TestDirectorsWithDifferentInterfaceNamesHaveOneFile(t *testing.T) {
	l, d1, d2 := sarulab.NewBlankPair(t)
	l.RenameLAN(d2)
	l.Expect(d1, sarulab.FloodInit, 0)
	l.Edit(d1, "[timing]", "[[track]]\ninterface = '10.9.0.0/24'\neffect = 'close'\n[timing]")
	l.Expect(d1, sarulab.ImportOnSecond, 0, "10.9.0.100 on ens3")

	// The address comes late, as from DHCP.
	l.Expect(d2, "ip addr del 10.9.0.3/24 dev ens3", 0)
	startAfterInit(l, d1, "saru")
	startAfterInit(l, d2, "saru")
	d2.Await(sarulab.HasState(api.StateWaiting))
	l.Expect(d2, "ip addr add 10.9.0.3/24 dev ens3", 0)
	l.AwaitBuckets("both serve", l.SharedBy(2))
	l.Expect(d2, "saru reload >/run/out && ! grep interface /run/out", 0)

	l.Edit(d1, `"10.9.0.100"`, `"203.0.113.7", "10.9.0.100"`)
	l.Edit(d1, `interface = "auto"`, `interface = "10.9.0.0/24"`)
	l.Expect(d1, "saru push --ssh $ssh", 0)
	l.RequireInConfig(d2, l.Read(d1, sarulab.ConfigFile))

	// A reload keeps the interface while it lacks its address, and refuses one that it cannot find.
	l.Expect(d2, "ip addr del 10.9.0.3/24 dev ens3 && saru reload >/run/out && ! grep -i restart /run/out", 0)
	l.Edit(d2, `"10.9.0.0/24"`, `"10.7.0.0/24"`)
	l.Expect(d2, "! saru reload", 0, "10.7.0.0/24.*no interface")
}

func TestConversionFitsOtherInterfaceNames(t *testing.T) {
	l, d1, d2 := sarulab.NewBlankPair(t)
	l.RenameLAN(d2)
	l.AddBridge("br1")
	l.PlugInside(d1.NS, "eth1", "in1", "192.168.6.2")
	// The other director's name of the clients' LAN leads to the inside here.
	l.PlugInside(d2.NS, "eth0", "in2", "192.168.6.3")
	const source = `vrrp_instance A {
interface eth0
virtual_ipaddress {
203.0.113.7/32 label vip
192.168.6.1/24 dev eth1
}
virtual_routes {
10.7.0.0/24 via 192.168.6.9 dev eth1
}
}
`
	l.Write(d1, "/etc/keepalived/keepalived.conf", source)
	l.Write(d2, "/etc/keepalived/keepalived.conf", strings.NewReplacer("eth0", "ens3", "eth1", "eth0").Replace(source))
	l.Expect(d1, "saru init --from /etc/keepalived/keepalived.conf --peers 10.9.0.3", 0)
	l.Expect(d1, sarulab.ImportOnSecond+" >/run/out; cat /run/out; ! grep differs /run/out", 0, "203.0.113.7 on ens3; 192.168.6.1 on eth0")
	l.RequireInConfig(d2, `interface = "10.9.0.0/24"`, "dev auto", "dev 192.168.6.0/24")
	l.Edit(d2, `"3.4s"`, `"1s"`)
	l.StartDaemons(d2)
	l.Eventually("d2 has the route", func() string {
		if routes := l.RunIn(d2.NS, "ip route"); !strings.Contains(routes, "via 192.168.6.9 dev eth0") {
			return "it has " + routes
		}
		return ""
	})
}

func TestAllDaemonsFindTheirInterfacesUnderNAT(t *testing.T) {
	l, d1, d2 := sarulab.NewBlankPair(t)
	l.RenameLAN(d2)
	l.AddBridge("br1")
	l.PlugInside(d1.NS, "eth1", "in1", "192.168.6.2")
	l.PlugInside(d2.NS, "ens4", "in2", "192.168.6.3")
	l.Expect(d1, "saru init --address 10.9.0.100:80 --servers 192.168.6.21 --gateway 192.168.6.1 --peers 10.9.0.3", 0)
	l.Write(d1, "/etc/saru/syncd.toml", "sync.interface = '192.168.6.0/24'\nlegacy.interface = '10.9.0.0/24'\n")
	l.Expect(d1, `sed -i '/^\[check\./a interface = "192.168.6.0/24"' /etc/saru/checkd.toml`, 0)
	l.Expect(d1, sarulab.ImportOnSecond, 0, "192.168.6.1 on ens4")
	l.Expect(d2, "saru check --firewall nft", 0, `iifname "ens4"`, `iifname "ens3".*8848`, `192.168.6.0/24.*8849`)
}

// Such a pair worked with the files of 0.3.0.
func TestDirectorOutsideTheAddressesNetworkImportsNames(t *testing.T) {
	need.Long(t)
	l, d1, d2 := sarulab.NewBlankPair(t)
	l.Expect(d1, "ip addr add 10.8.0.2/24 dev eth0 && "+strings.Replace(sarulab.FloodInit, "10.9.0.100", "10.8.0.100", 1), 0)
	l.Expect(d1, sarulab.ImportOnSecond, 0, "lacks an address")
	l.Expect(d1, "saru push --ssh $ssh", 0)
	l.RequireInConfig(d2, `interface = "eth0"`)
	l.RenameLAN(d2)
	l.ExpectNoChange(d1, "saru push --ssh $ssh", 1, "no network of this machine contains 10.8.0.100")
	l.Expect(d1, "saru init --address 10.8.0.100 --peers 10.9.0.3 --interface 10.9.0.0/24 --force && saru push --ssh $ssh", 0)
}

// While eth0 lacks its address, "auto" would go on to the second virtual address, and take eth1.
func TestInitWritesANetworkIfAutoCouldFindAnotherInterface(t *testing.T) {
	l, d1, _ := sarulab.NewBlankPair(t)
	l.AddBridge("br1")
	l.PlugInside(d1.NS, "eth1", "in1", "192.168.6.2")
	l.Write(d1, "/etc/k.conf", "vrrp_instance A {\ninterface eth0\nvirtual_ipaddress {\n10.9.0.100\n192.168.6.100\n}\n}\n")
	l.Expect(d1, "saru init --from /etc/k.conf --peers 10.9.0.3 --dry_run", 0, `^interface += "10.9.0.0/24"`)
}

func TestAutoPassesOverBridgePortsAndTunnels(t *testing.T) {
	need.Long(t)
	l, d1, d2 := sarulab.NewBlankPair(t)
	l.Expect(d1, sarulab.FloodInit, 0)
	// The port has kept its address.
	l.Expect(d2, "ip link add lan up type bridge && ip link set eth0 master lan && ip addr add 10.9.0.3/24 dev lan", 0)
	l.Expect(d1, sarulab.ImportOnSecond, 0, "10.9.0.100 on lan")

	// A VPN with a wider network is up before DHCP has answered.
	l.Expect(d1, "ip addr flush dev eth0 && ip tuntap add vpn mode tun && ip addr add 10.1.0.1/8 dev vpn", 0)
	startAfterInit(l, d1, "saru")
	d1.Await(sarulab.HasState(api.StateWaiting))
}

// The directors meet on eth0, and the clients' LAN has its address from DHCP.
func TestRunningShareKeepsInterfaceThatLosesItsAddress(t *testing.T) {
	need.Long(t)
	l, d1, _ := sarulab.NewBlankPair(t)
	l.AddBridge("br1")
	l.PlugInside(d1.NS, "eth1", "in1", "192.168.6.2")
	l.Expect(d1, "saru init --address 192.168.6.100 --mode single --peers 10.9.0.2", 0)
	l.Edit(d1, "[timing]", "[[track]]\ninterface = '192.168.6.0/24'\ninterval = '50ms'\n[timing]")
	startAfterInit(l, d1, "saru")
	l.AwaitBuckets("it serves", l.SharedBy(1))

	awaitStatus := func(want string) {
		t.Helper()
		l.Eventually(want, func() string {
			st, err := d1.Status()
			if got := fmt.Sprint(err, st.Share.MAC, st.Trackers); !strings.Contains(got, want) {
				return got
			}
			return ""
		})
	}
	l.Expect(d1, "ip addr del 192.168.6.2/24 dev eth1 && saru reload && ip link set eth1 down", 0)
	awaitStatus("eth1 is down")
	l.Expect(d1, "! saru check", 0, "no network of this machine contains 192.168.6.100")

	l.Expect(d1, "ip link del eth1", 0)
	l.PlugInside(d1.NS, "eth1", "in1", "192.168.6.2")
	awaitStatus(d1.MACOf("eth1"))
	l.AwaitBuckets("it serves again", l.SharedBy(1))

	l.Expect(d1, "ip addr del 192.168.6.2/24 dev eth1", 0)
	l.StopCleanly(d1)
	l.Expect(d1, "! ip addr | grep 192.168.6.100", 0)
}

func TestImportTakesNoNamesThatLeadToOtherNetworks(t *testing.T) {
	l, d1, d2 := sarulab.NewBlankPair(t)
	l.AddBridge("br1")
	l.PlugInside(d1.NS, "eth1", "in1", "192.168.6.2")
	// The second director has the names the other way round, and no address on the second LAN yet.
	l.Expect(d2, "ip link set eth0 down && ip link set eth0 name eth1 up && ip link add eth0 up type veth peer name other", 0)
	l.Expect(d1, sarulab.FloodInit+" --address 192.168.6.100", 0)
	l.ExpectNoChange(d1, "! "+sarulab.ImportOnSecond, 0, "no network of this machine contains 192.168.6.100")
}
