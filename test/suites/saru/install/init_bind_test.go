package install

import (
	"net"
	"strings"
	"testing"

	"saru/internal/saru/api"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

const initProxyPair = "saru init --mode single --address 10.9.0.100:80,[2001:db8:9::100]:80 --interface eth0 --peers 10.9.0.3 --prefer 10.9.0.2"

var boundServices = []string{net.JoinHostPort(sarulab.VIP4, "80"), net.JoinHostPort(sarulab.VIP6, "80")}

// newDualStackPair returns two directors with the files of initProxyPair, and a client.
func newDualStackPair(t *testing.T) (l sarulab.SSHHosts, d1, d2, client *sarulab.Node) {
	l, d1, d2, client = sarulab.NewSSHHosts(t)
	for _, n := range l.Nodes {
		l.Expect(n, "rm -rf /etc/saru; ip address add 2001:db8:9::"+strings.TrimPrefix(n.Addr, "10.9.0.")+"/64 dev eth0 nodad", 0)
	}
	l.Expect(d1, initProxyPair+" && "+sarulab.ImportOnSecond, 0)
	return l, d1, d2, client
}

func isOwnedByFirst(st *api.Status) bool { return strings.HasSuffix(st.Share.Owner, "@10.9.0.2") }

// readNonlocalBind returns the values of the sysctl for IPv4 and for IPv6, such as "1 0".
func readNonlocalBind(n *sarulab.Node) string {
	return strings.Join(strings.Fields(n.RunIn(n.NS, "sysctl -n net.ipv4.ip_nonlocal_bind net.ipv6.ip_nonlocal_bind")), " ")
}

func awaitNonlocalBind(n *sarulab.Node, want string) {
	n.Helper()
	n.Eventually("ip_nonlocal_bind is "+want, func() string {
		if got := readNonlocalBind(n); got != want {
			return got
		}
		return ""
	})
}

func awaitAnswers(caller, server *sarulab.Node) {
	caller.Helper()
	for _, service := range boundServices {
		caller.Eventually(server.Name+" answers "+caller.Name+" at "+service, func() string {
			if by := caller.CountAnswers(caller.NS, "tcp", "", service, 0, 0); by[server.Name] != 1 {
				return "it does not"
			}
			return ""
		})
	}
}

// 0.4.0 had the virtual IPs on the standby's lo, and 0.5.0 let the standby's calls reach the owner.
func TestStandbyOfNewPairBindsToVirtualIPsAndCallsOwner(t *testing.T) {
	l, d1, d2, client := newDualStackPair(t)
	startAfterInit(l, d1, "saru")
	d1.Await(isOwnedByFirst)
	startAfterInit(l, d2, "saru")
	d2.Await(isOwnedByFirst)
	for _, service := range boundServices {
		t.Cleanup((&sarulab.Lab{T: t, Nodes: l.Nodes[:2]}).StartNameServers("tcp", service).Close)
	}
	awaitAnswers(client, d1)
	awaitAnswers(d2, d1)

	d2.Exec("sysctl", "net.ipv4.ip_nonlocal_bind=0")
	awaitNonlocalBind(d2, "1 1")

	l.StopCleanly(d1)
	awaitAnswers(client, d2)
	awaitNonlocalBind(d1, "0 0")
}

func TestNonlocalBindChangesOnlyWhatTheFileAsksFor(t *testing.T) {
	l, d1, d2, _ := newDualStackPair(t)
	const secondFamily = `, "` + sarulab.VIP6 + `"]`
	l.Edit(d1, secondFamily, "]")
	l.Edit(d1, `, "[`+sarulab.VIP6+`]:80"`, "")
	l.Edit(d2, "nonlocal_bind = true\n", "")

	// A server that starts after saru must find the sysctl set, even if the share still waits.
	d1.Exec("ip", "link", "set", "eth0", "down", "name", "late")
	startAfterInit(l, d1, "saru")
	d1.Await(sarulab.HasState(api.StateWaiting))
	if got := readNonlocalBind(d1); got != "1 0" {
		t.Errorf("with an IPv4 address the sysctls are %s", got)
	}
	d1.Exec("ip", "link", "set", "late", "name", "eth0", "up")
	d1.Await(isOwnedByFirst)

	l.Edit(d1, sarulab.VIP4+`"]`, sarulab.VIP4+`"`+secondFamily)
	l.Expect(d1, "saru reload", 0)
	awaitNonlocalBind(d1, "1 1")

	startAfterInit(l, d2, "saru")
	d2.Await(isOwnedByFirst)
	if got := readNonlocalBind(d2); got != "0 0" {
		t.Errorf("without the key the sysctls are %s", got)
	}
}

func TestReleasedProxyPairKeepsItsFilesAtTheSameLine(t *testing.T) {
	l, d1, _ := sarulab.NewBlankPair(t)
	l.Expect(d1, released.Binaries(t, released.Newest).Saru+strings.TrimPrefix(initProxyPair, "saru"), 0)
	before := l.Read(d1, sarulab.ConfigFile)
	l.Expect(d1, initProxyPair, 0)
	if after := l.Read(d1, sarulab.ConfigFile); after != before {
		t.Errorf("%s became\n%s", before, after)
	}
}
