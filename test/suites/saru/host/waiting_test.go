package host

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// A lateResource is something that a machine may lack when saru starts.
type lateResource struct {
	name string
	// oldConfig is replaced by newConfig in the lab's configuration.
	oldConfig, newConfig string
	// remove and add are shell commands that take the resource away and provide it.
	remove, add string
	wantText    string
	// checkStatus and healthStatus are the exit statuses of 'saru check' and 'saru health'
	// while saru waits.
	checkStatus, healthStatus int
}

// testWaitAndStart starts saru without the resource. saru must name it wherever an operator
// looks, let the boot go on, and start in the same process when the resource appears.
func (c lateResource) testWaitAndStart(t *testing.T) {
	l := sarulab.New(t, 1, "")
	d := l.Nodes[0]
	l.EditConfig(c.oldConfig, c.newConfig)
	d.Exec("sh", "-ec", c.remove)
	notified := d.StartNotifying()
	d.AwaitExit("health", c.healthStatus, c.wantText)
	d.AwaitExit("status", 0, c.wantText)
	if c.checkStatus != 0 {
		d.AwaitExit("check", c.checkStatus, c.wantText)
	}
	d.AwaitWarning(c.wantText)
	for _, text := range []string{"READY=1", "WATCHDOG=1", c.wantText} {
		notified(text)
	}
	d.Exec("sh", "-ec", c.add)
	l.Eventually("saru starts", func() string {
		st, err := d.Status()
		if err != nil {
			return err.Error()
		}
		if why := st.Health().Reason; strings.Contains(why, c.wantText) || st.State == "waiting" || st.Share.TrafficTarget == "local" && st.Share.OpenBuckets != 256 {
			return why
		}
		return ""
	})
	l.StopCleanly(d)
}

const (
	addEth1      = "ip link add eth1 type veth peer name port1; ip link set eth1 up; "
	addEth1Wired = addEth1 + "ip link set port1 up; "
)

func TestShareWaitsForLateNetwork(t *testing.T) {
	need.Root(t)
	const v4, v6 = `"10.9.0.100"`, `"2001:db8::100"`
	const ipv6 = "sysctl -q net.ipv6.conf."
	for _, c := range []lateResource{
		{"address", "", "", "ip addr flush dev eth0", "ip addr add 10.9.0.2/24 dev eth0", "no interface of this machine has this address", 1, 2},
		{"interface", `"eth0"`, `"eth1"`, "", addEth1Wired, "no such interface", 1, 2},
		{"forward", `"eth0"`, "'eth1'\nmode = 'forward'", "", addEth1Wired, "no such interface", 1, 2},
		{"down", "", "", "ip link set eth0 down", "ip link set eth0 up", "eth0 is down", 1, 2},
		{"lo", "", "", "ip link set lo down", "ip link set lo up", "lo is down", 1, 2},
		{"carrier", `"eth0"`, `"eth1"`, addEth1, "ip link set port1 up", "carrier", 0, 2},
		{"IPv6", v4, v6, ipv6 + "all.disable_ipv6=1", ipv6 + "all.disable_ipv6=0", "IPv6 is switched off on lo", 1, 2},
		{"LAN's IPv6", v4, v6, ipv6 + "eth0.disable_ipv6=1", ipv6 + "eth0.disable_ipv6=0", "IPv6 is switched off on eth0", 1, 2},
		{"metrics", "[control]", "[control]\nmetrics = '10.9.0.9:9646'", "", "ip addr add 10.9.0.9/24 dev eth0", "10.9.0.9:9646", 0, 1},
		// An address stays tentative for as long as its interface has no carrier.
		{"tentative", "[control]", "[control]\nmetrics = '[2001:db8::9]:9646'", addEth1 + "ip addr add 2001:db8::9/64 dev eth1", "ip link set port1 up", "[2001:db8::9]:9646", 0, 1},
		{"own address", `"eth0"`, `"eth1"`, addEth1Wired + "ip addr add 10.9.0.100/24 dev eth1", "ip addr flush dev eth1", "this machine's own address on eth1", 1, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			if !sarulab.Emulated {
				t.Parallel()
			}
			c.testWaitAndStart(t)
		})
	}
}

func TestShareWaitsForIPVSPrerequisites(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	const nat = "'ipvs'\n[share.inside]\ninterface = 'eth1'\naddress = '192.168.6.1'\nnetworks = ['192.168.6.0/24']"
	const sysctl = "sysctl -q net.ipv4."
	for _, c := range []lateResource{
		{"inside", `"local"`, nat, sysctl + "ip_forward=1", addEth1Wired, "share.inside.interface", 1, 2},
		{"sloppy", `"local"`, `"ipvs"`, sysctl + "vs.sloppy_tcp=1", sysctl + "vs.sloppy_tcp=0", "sloppy_tcp = 1", 1, 2},
	} {
		t.Run(c.name, c.testWaitAndStart)
	}
}

// A missing interface holds up its own share only, be it the first or another.
func TestShareWaitingToStartDoesNotDelayOtherShares(t *testing.T) {
	for serving, ids := range [][2]int{{1, 2}, {2, 1}} {
		t.Run(fmt.Sprint("share ", ids[1]), func(t *testing.T) {
			l := sarulab.New(t, 1, "")
			d := l.Nodes[0]
			l.EditConfig("[share]", fmt.Sprintf("[[share]]\nid = %d\naddresses = ['10.8.0.100']\ninterface = 'eth1'\ntarget = 'local'\n[[share]]\nid = %d", ids[1], ids[0]))
			serves := func(share int) {
				l.Eventually("a share is served", func() string {
					if st, err := d.Status(); err != nil || st.Shares[share].Share.OpenBuckets != 256 {
						return fmt.Sprint(st, err)
					}
					return ""
				})
			}
			d.Start()
			d.AwaitExit("health", 2, "no such interface")
			d.AwaitExit("status", 0, "no such interface")
			serves(serving)
			d.Exec("sh", "-ec", addEth1Wired)
			serves(1 - serving)
		})
	}
}

// A waiting saru can be stopped, drained and reloaded.
func TestShareWaitingToStartAcceptsCommands(t *testing.T) {
	l := sarulab.New(t, 1, "")
	d := l.Nodes[0]
	l.EditConfig(`"eth0"`, `"eht0"`)
	d.Start()
	d.AwaitExit("events", 0, "waiting to start")
	if out, err := d.Saru("status", "--json"); err != nil || strings.Contains(out, "null") {
		t.Errorf("status --json: %v, %s", err, out)
	}
	l.CheckKernelIsClean(d)
	d.Signal(syscall.SIGTERM)
	if status := d.Wait(); status != 0 {
		t.Errorf("exit status %d after SIGTERM", status)
	}

	d.Start()
	d.AwaitExit("freeze", 1, "no such interface")
	d.AwaitExit("drain", 0, "")
	l.EditConfig(`"eht0"`, `eth0`)
	d.Signal(syscall.SIGHUP)
	d.AwaitExit("status", 0, "the last reload was refused")
	l.EditConfig(`eth0`, `"eth0"`)
	d.Signal(syscall.SIGHUP)
	d.AwaitExit("status", 0, "d1 is drain")
}

// A killed keepalived leaves the virtual addresses on the LAN interface.
func TestVIPLeftOnInterfaceIsReportedAtStart(t *testing.T) {
	for _, left := range []string{"10.9.0.100/24", "2001:db8::100/64"} {
		t.Run(left, func(t *testing.T) {
			l := sarulab.New(t, 1, "")
			d := l.Nodes[0]
			l.EditConfig(`"10.9.0.100"`, `"10.9.0.100", "2001:db8::100"`)
			l.RunIn(d.NS, "ip addr add "+left+" dev eth0")
			remedy := "ip addr del " + left + " dev eth0"
			d.AwaitExit("check", 1, remedy)
			d.Start()
			d.AwaitWarning("ip addr del")
			d.AwaitExit("health", 1, "ip addr del")
			l.RunIn(d.NS, remedy)
			d.AwaitExit("check", 0, "")
		})
	}
}

// An empty file, or the reference file as it is installed, gives saru nothing to do.
func TestBlankConfigurationIsRefused(t *testing.T) {
	l := sarulab.New(t, 1, "")
	d := l.Nodes[0]
	reference, err := os.ReadFile(sarulab.PackagingDir + "/saru.toml")
	l.Must(err)
	for _, text := range [][]byte{nil, reference} {
		l.Must(os.WriteFile(d.Conf, text, 0o600))
		// The default socket is in /run, which must not be the machine's.
		d.StartWith(nil, "unshare", "--mount", "sh", "-c", `mount -t tmpfs none /run && exec "$@"`, "sh")
		if status := d.Wait(); status != 2 {
			t.Errorf("exit status %d, want 2", status)
		}
		d.CheckOutput("check", 2, `^[^\n]*saru keygen[^\n]*\n$`)
	}
}
