package realipvs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/daemon/control"
	"saru/internal/syncd/api"
	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// A pair of directors with keepalived, VRRP and the kernel's own sync migrates to saru and
// syncd, and back, while two clients hold connections. One client learns new MAC addresses.
// The other plays a router that keeps the first director's MAC throughout the migration.
// That is hardest for mode flood, which announces another MAC.
func TestMigrationFromKeepalivedAndBackLosesNoFlow(t *testing.T) {
	need.Long(t)
	need.Programs(t, "keepalived")
	s := newIPVSCluster(t, lab.Topology{Name: "migration", Directors: 2, RealServers: 2, Clients: 2, Services: []lab.Service{
		// This service only makes the lab load IPVS. keepalived adds the one that clients use.
		{Proto: "tcp", Port: echoPort + 1},
	}}, clusterOptions{manualStart: true, shareConfig: "mode = 'flood'"})
	s.serveEcho(echoPort)
	m := &migration{ipvsCluster: s, echoFlows: s.newEchoFlows()}
	d1, d2 := s.lab.Directors[0], s.lab.Directors[1]
	client, router := s.lab.Clients[0], s.lab.Clients[1]
	vip := s.lab.Topology.VIP.String()
	step := func(what string) {
		t.Helper()
		for _, from := range []*lab.Node{client, router} {
			m.echoFlows.openFlows(from, 3)
		}
		m.awaitProgress(what)
		// The kernel's own sync sends its records after two seconds.
		time.Sleep(3 * time.Second)
	}

	m.configureKeepalived(d1, masterPriority, true)
	m.awaitVRRPMaster(d1)
	m.configureKeepalived(d2, standbyPriority, true)
	m.awaitSyncThread(d2, "backup")
	s.runOn(router, "ip", "neigh", "replace", vip, "lladdr", d1.MAC.String(), "dev", lab.Interface, "nud", "permanent")
	step("keepalived on both")

	m.configureKeepalived(d2, standbyPriority, false)
	m.stopSyncThread(d2)
	m.startLegacySyncd(d2)
	step("syncd hears the old master")
	m.configureKeepalived(d2, preemptPriority, false)
	m.awaitVRRPMaster(d2)
	m.awaitSyncThread(d1, "backup")
	step("syncd tells the old director")
	m.awaitLegacySync(d2, true)
	m.configureKeepalived(d1, masterPriority, false)
	m.stopSyncThread(d1)
	m.startLegacySyncd(d1)
	m.awaitLegacySync(d1, false)
	m.awaitLegacySync(d2, false)
	step("syncd on both")
	s.startDaemon(d2, "saru", "")
	s.startDaemon(d1, "saru", "")
	// The director that has the VIP must leave VRRP last.
	m.configureKeepalived(d1, noVRRP, false)
	m.configureKeepalived(d2, noVRRP, false)
	s.awaitAllBucketsServed()
	step("saru on both")
	if st := s.saruStatus(d1); st.Filter.PacketsToOwnMAC == 0 || st.Filter.LastSenderToOwnMAC != router.MAC.String() {
		t.Errorf("the router's old entry is not named: %d packets, of %s", st.Filter.PacketsToOwnMAC, st.Filter.LastSenderToOwnMAC)
	}
	s.runOn(router, "ip", "neigh", "del", vip, "dev", lab.Interface)
	step("the router has asked again")

	// And back, in the opposite order.
	m.configureKeepalived(d2, preemptPriority, false)
	m.awaitVRRPMaster(d2)
	s.stopDaemon(d1, "saru")
	s.stopDaemon(d2, "saru")
	step("saru on none")
	s.stopDaemon(d1, "syncd")
	m.configureKeepalived(d1, masterPriority, true)
	m.awaitSyncThread(d1, "backup")
	m.awaitLegacySync(d2, true)
	step("syncd tells the director that is the old one again")
	m.configureKeepalived(d2, standbyPriority, false)
	m.awaitVRRPMaster(d1)
	step("and hears it")
	s.stopDaemon(d2, "syncd")
	m.configureKeepalived(d2, standbyPriority, true)
	m.awaitSyncThread(d2, "backup")
	step("keepalived on both again")
}

// These are VRRP priorities.
const (
	noVRRP          = 0
	standbyPriority = 50
	masterPriority  = 100
	preemptPriority = 150
)

type migration struct {
	*ipvsCluster
	*echoFlows
}

// configureKeepalived starts or reloads keepalived on a director, with a VRRP priority and
// perhaps the kernel's sync. The configuration always has the service.
func (m *migration) configureKeepalived(d *lab.Director, priority int, sync bool) {
	m.t.Helper()
	var conf strings.Builder
	fmt.Fprintf(&conf, "global_defs {\n router_id %s\n", d.Name)
	if sync {
		fmt.Fprintf(&conf, " lvs_sync_daemon %s VI_1 id 7\n", lab.Interface)
	}
	vip := m.lab.Topology.VIP
	conf.WriteString("}\n")
	if priority > 0 {
		fmt.Fprintf(&conf, "vrrp_instance VI_1 {\n state BACKUP\n interface %s\n virtual_router_id 51\n priority %d\n advert_int 1\n garp_master_refresh 5\n virtual_ipaddress {\n %v/32\n }\n}\n",
			lab.Interface, priority, vip)
	}
	m.runKeepalived(d, conf.String())
}

// awaitVRRPMaster waits until d, and no other director, has the virtual address.
func (m *migration) awaitVRRPMaster(d *lab.Director) {
	m.t.Helper()
	vip := m.lab.Topology.VIP.String() + "/32"
	m.eventually(d.Name+" holds the address", func() error {
		for _, o := range m.lab.Directors {
			out, err := o.Run(m.t.Context(), "ip", "addr", "show", "dev", lab.Interface)
			if err != nil {
				return err
			}
			if strings.Contains(out, vip) != (o == d) {
				return fmt.Errorf("%s: %s", o.Name, out)
			}
		}
		return nil
	})
}

// stopSyncThread ends the sync thread of a standby. keepalived leaves the thread running when
// a reload removes it from the configuration.
func (m *migration) stopSyncThread(d *lab.Director) {
	m.t.Helper()
	if out, err := d.Run(m.t.Context(), "ipvsadm", "--stop-daemon", "backup"); err != nil {
		m.t.Fatalf("%s: %v: %s", d.Name, err, out)
	}
	m.awaitSyncThread(d, "")
}

// awaitSyncThread waits until a director's kernel has a sync thread of the given role, or none
// if role is empty.
func (m *migration) awaitSyncThread(d *lab.Director, role string) {
	m.t.Helper()
	m.eventually(fmt.Sprintf("%s's sync thread: %q", d.Name, role), func() error {
		out, err := d.Run(m.t.Context(), "ipvsadm", "-L", "--daemon")
		if err != nil {
			return err
		}
		if role == "" && strings.Contains(out, "sync daemon") || !strings.Contains(out, role) {
			return errors.New(out)
		}
		return nil
	})
}

// startLegacySyncd starts a syncd that also speaks the kernel's sync protocol, and waits until
// it is synced.
func (m *migration) startLegacySyncd(d *lab.Director) {
	m.t.Helper()
	peers := fmt.Sprintf("[sync]\npeers = [%q, %q]\n", m.lab.Directors[0].Addr, m.lab.Directors[1].Addr)
	m.startDaemon(d, "syncd", peers+"[legacy]\ninterface = \"eth0\"\nsyncid = 7\nresend = \"10s\"\n")
	m.eventually("syncd of "+d.Name, func() error {
		var st api.Status
		err := control.NewClient(m.socketPath(d, "syncd")).Get(m.t.Context(), "/status", &st)
		if err == nil && !st.Synced {
			err = errors.New("not synced")
		}
		return err
	})
}

// awaitLegacySync waits until a director's syncd has the socket of the kernel's protocol, or lacks it.
func (m *migration) awaitLegacySync(d *lab.Director, isOpen bool) {
	m.t.Helper()
	m.eventually(fmt.Sprintf("%s's legacy sync is open: %t", d.Name, isOpen), func() error {
		out, err := d.Run(m.t.Context(), "ss", "-Huln")
		if err == nil && strings.Contains(out, "224.0.0.81%"+lab.Interface+":8848") != isOpen {
			err = errors.New(out)
		}
		return err
	})
}

// runKeepalived starts keepalived on a director, or reloads it. Its configuration is head,
// followed by the service at echoPort.
func (s *ipvsCluster) runKeepalived(d *lab.Director, head string) {
	s.t.Helper()
	var conf strings.Builder
	conf.WriteString(head)
	fmt.Fprintf(&conf, "virtual_server %v %d {\n lb_algo rr\n lb_kind DR\n protocol TCP\n", s.lab.Topology.VIP, echoPort)
	for _, r := range s.lab.RealServers {
		fmt.Fprintf(&conf, " real_server %v %d {\n weight 1\n }\n", r.Addr, echoPort)
	}
	conf.WriteString("}\n")
	path := filepath.Join(d.Dir, "keepalived.conf")
	s.must(os.WriteFile(path, []byte(conf.String()), 0o600))
	if p := s.process(d, "keepalived"); p != nil {
		s.must(unix.Kill(p.Pid(), unix.SIGHUP))
		return
	}
	pid := func(what string) string { return filepath.Join(d.Dir, what+".pid") }
	s.must(s.cluster.Of(d).StartProgram(s.t.Context(), "keepalived",
		"keepalived", "--dont-fork", "--log-console", "--use-file", path,
		"--pid", pid("main"), "--vrrp_pid", pid("vrrp"), "--checkers_pid", pid("checkers"),
	))
}
