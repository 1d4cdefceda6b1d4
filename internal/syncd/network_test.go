package syncd

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"saru/internal/daemon/control"
	"saru/internal/syncd/api"
	"saru/internal/syncd/settings"
	"saru/ipvs"
	"saru/syncproto/legacy"
	"saru/syncproto/peer"
	"saru/test/lib/testnet"
)

// sh runs a shell script in node i.
func (l *daemons) sh(i int, script string) {
	l.t.Helper()
	l.run(i, "sh", "-ec", script)
}

// awaitPullFrom waits until node i hears its only peer from addr and can pull from it.
func (l *daemons) awaitPullFrom(i int, addr string) {
	l.t.Helper()
	testnet.Await(l.t, fmt.Sprintf("d%d pulls from %s", i+1, addr), func() bool {
		var pulled api.ResyncResponse
		st := l.status(i)
		return st.DegradedReason == "" && len(st.Peers) == 1 && st.Peers[0].State == "up" && strings.Contains(st.Peers[0].Addr, addr) &&
			control.NewClient(l.socket(i)).Post(l.t.Context(), "/resync", nil, &pulled) == nil && pulled.Peers == 1
	})
}

// Datagrams and streams work in both directions after d2's network has changed. Status
// names the outage in the field that saru reads.
func TestSocketsRecoverFromAddressAndInterfaceChanges(t *testing.T) {
	const (
		four      = "interface = \"eth0\"\n"
		six       = four + "group = \"[ff12::81]:8849\"\n"
		routed    = "peers = [\"10.97.0.1\", \"10.97.0.2\"]\n"
		flush     = "ip addr flush dev eth0"
		linkLocal = "ip link add link eth0 mv0 %s address 02:00:00:00:00:0$n type macvlan; ip link set mv0 addrgenmode none; ip link set mv0 up; ip addr add fe80::$n/64 dev mv0 nodad"
		temporary = "sysctl -qw net.ipv6.conf.eth0.use_tempaddr=2 net.ipv6.conf.eth0.accept_dad=0; ip addr add 2001:db8:97::9/64 dev eth0 nodad mngtmpaddr; ip addr show temporary | grep -q inet6"
	)
	mv := strings.Replace(six, "eth0", "mv0", 1)
	for _, c := range []struct{ name, sync, setup, damage, wantText, repair, addr string }{
		{"another IPv4 address", four, "", flush, "no IPv4 address", "ip addr add 10.97.0.9/24 dev eth0", "10.97.0.9"},
		{"another IPv6 address beside a temporary one", six, "", flush, "no IPv6 address", temporary, "[2001:db8:97::9]"},
		{"no interface named", routed, "", flush, "no route to 10.97.0.1", "ip addr add 10.97.0.2/24 dev eth0", "10.97.0.2"},
		{"link-local, recreated", mv, fmt.Sprintf(linkLocal, ""), "ip link del mv0", "does not exist", fmt.Sprintf(linkLocal, ""), "[fe80::2%mv0]"},
		{"recreated with its index", mv, fmt.Sprintf(linkLocal, "index 77"), "ip link del mv0", "does not exist", fmt.Sprintf(linkLocal, "index 77"), "[fe80::2%mv0]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l := newDaemons(t, 2, envProcess)
			l.sync = c.sync
			for i := range 2 {
				l.sh(i, fmt.Sprintf("n=%d; %s", i+1, c.setup))
				l.start(i)
			}
			l.awaitPullFrom(0, "")
			l.sh(1, c.damage)
			testnet.Await(t, "d2 is degraded: "+c.wantText, func() bool { return strings.Contains(l.status(1).DegradedReason, c.wantText) })
			l.sh(1, "n=2; "+c.repair)
			l.awaitPullFrom(0, c.addr)
			l.awaitPullFrom(1, "")
			if l.sync != routed && !strings.Contains(strings.ReplaceAll(l.run(1, "ip", "maddr"), "239.192.0.81", "ff12::81"), "ff12::81") {
				t.Error("d2 has not joined the group again")
			}
		})
	}
}

// A starting syncd waits for each part of its network, and names it in status, in the
// log and to systemd.
func TestStartWaitsForTheNetwork(t *testing.T) {
	l := newDaemons(t, 1, envDirector)
	systemd, err := net.ListenPacket("unixgram", filepath.Join(l.dir, "notify"))
	must(t, err)
	defer systemd.Close()
	t.Setenv("NOTIFY_SOCKET", systemd.LocalAddr().String())
	logged := &logRecorder{copyTo: t.Output()}
	l.log, l.extraConfig = logged, "[legacy]\ninterface = \"old0\"\n"
	l.sh(0, "ip link del eth0; ip link set lo down")
	l.start(0)
	for _, step := range []struct{ wantText, then string }{
		{`sync.interface "eth0" does not exist`, "ip link add eth0 type veth peer name port0"},
		{`sync.interface "eth0" is down`, "ip link set eth0 up"},
		{`sync.interface "eth0" has no carrier`, "ip link set port0 up"},
		{`sync.interface "eth0" has no IPv4 address`, "ip addr add 10.97.0.1/24 dev eth0"},
		{`legacy.interface "old0" does not exist`, "ip link add old0 up type veth peer name port1; ip link set port1 up"},
		{`interface "lo" is down`, ""},
	} {
		must(t, systemd.SetDeadline(time.Now().Add(time.Minute)))
		for b := make([]byte, 512); !strings.HasPrefix(string(b), "READY=1\nWATCHDOG=1\nSTATUS=waiting for the network: "+step.wantText); {
			_, _, err := systemd.ReadFrom(b)
			must(t, err)
		}
		if st := l.status(0); st.Synced || !strings.Contains(st.DegradedReason, step.wantText) {
			t.Errorf("status %+v, want not synced and %s", st, step.wantText)
		}
		testnet.Await(t, "the log has "+step.wantText, func() bool { return logged.count(strings.ReplaceAll(step.wantText, `"`, `\"`)) == 1 })
		l.sh(0, step.then)
	}
	// Otherwise the socket's queue would fill.
	systemd.Close()
	if c, err := ipvs.Dial(); err == nil {
		c.Close()
		l.sh(0, "ip link set lo up")
		l.awaitSynced(0)
	}
	// syncd exits with status 0, even while it waits.
	l.stop(0)
}

// The last legacy director is switched off, or its cable is pulled. syncd still starts,
// and reports the link.
func TestDaemonStartsWhileLegacyLinkIsDown(t *testing.T) {
	for wantText, setup := range map[string]string{"is down": "", "has no carrier": "ip link set old0 up"} {
		t.Run(wantText, func(t *testing.T) {
			l := newDaemons(t, 1, envProcess)
			l.sh(0, "ip link set lo up; ip link add old0 type veth peer name port0; "+setup)
			s := &settings.Settings{Legacy: &settings.Legacy{Interface: "old0"}}
			s.UDP.Interface, s.UDP.Group = &net.Interface{Name: "eth0"}, peer.DefaultGroup
			testnet.Await(t, "eth0 has its carrier", func() bool { return strings.Contains(l.run(0, "ip", "link", "show", "eth0"), "state UP") })
			must(t, testnet.Within(l.Nodes[0], func() error {
				if _, err := s.LocateInterface(); err != nil {
					return fmt.Errorf("syncd would wait: %w", err)
				}
				link := legacy.New(legacy.Config{Interface: "old0", Group: legacy.DefaultGroup, Ports: 1})
				if err := link.Open(); err != nil {
					return err
				}
				if down := link.Stats().Down; !strings.Contains(down, wantText) {
					t.Errorf("the link reports %q", down)
				}
				return link.Close()
			}))
		})
	}
}

// In a routed network the route to a dead director is withdrawn. The others go on
// mirroring, also if it is the first of sync.peers.
func TestMirroringSurvivesLostRouteToFirstPeer(t *testing.T) {
	l := newDaemons(t, 2, envProcess)
	l.sync = "peers = [\"10.97.0.9\", \"10.97.0.1\", \"10.97.0.2\"]\n"
	l.sh(1, "ip route add unreachable 10.97.0.9")
	l.start(0)
	l.start(1)
	l.awaitPullFrom(0, "10.97.0.2")
	l.awaitPullFrom(1, "10.97.0.1")

	// Of the configured peers, only d2's own address has a route now.
	l.sh(1, "ip route add unreachable 10.97.0.1")
	testnet.Await(t, "d2 is degraded", func() bool { return strings.Contains(l.status(1).DegradedReason, "no route") })
}
