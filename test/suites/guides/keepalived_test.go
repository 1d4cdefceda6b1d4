package guides

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"saru/test/lib/need"
)

const (
	addRoutesAndRule = `/virtual_router_id/a virtual_routes {\n10.77.0.0/24 via 10.9.0.11\n10.78.0.0/24 dev eth0 table 7\n}\nvirtual_rules {\nfrom 10.79.0.0/24 table 7\n}`
	// countOwnersEntries counts those, and the address.
	countOwnersEntries = `echo "<$({ ip address; ip route show table all; ip rule; } | grep -c 'inet 10.9.0.100\|10\.7[789]\.0\.0')>"`
)

func TestChangeoverOfAddressesLeavesNothingOfKeepalived(t *testing.T) {
	s := newProxyPair(t)
	c := s.startKeepalived("An active and a standby", addRoutesAndRule)
	c.goToSaru("Hand over", "")
	s.RunStep(step{Host: "d1", Command: countOwnersEntries, WantOutput: "<4>"})
	s.assertStoppedOwnerIsFenced()

	s.mustRun("d1", "systemctl stop haproxy")
	s.awaitConnsTo(vip, "d2")
	s.repeatUntil("d1", countOwnersEntries, "<0>")
	s.mustRun("d1", "systemctl start haproxy")
	c.conns = s.awaitConnsTo(vip, "d1")
	c.goBack()
}

// assertStoppedOwnerIsFenced sends the client to d1 after its lease, with and without its relabeler.
func (s *site) assertStoppedOwnerIsFenced() {
	mac := s.mustRun("d1", "cat /sys/class/net/eth0/address")
	s.mustRun("client", "ip neighbour replace "+vip+" dev eth0 lladdr "+mac)
	s.mustRun("d1", "pkill -STOP -x saru")
	s.repeatUntil("d2", "ip address", vip)
	for _, damage := range []string{"true", "tc qdisc delete dev eth0 clsact"} {
		s.mustRun("d1", damage)
		if s.askFrom("10.9.0.11", 300*time.Millisecond) != "" {
			s.Errorf("after %q, d1 serves without a lease", damage)
		}
	}
	s.mustRun("d1", "pkill -CONT -x saru")
	s.mustRun("client", "ip neighbour delete "+vip+" dev eth0")
	s.awaitConnsTo(vip, "d1")
}

func TestAddressOfRunningKeepalivedIsNotAdopted(t *testing.T) {
	s := newProxyPair(t)
	s.startKeepalived("An active and a standby", "")
	s.runSections("Convert")
	s.mustRun("d1", "systemctl start saru.target")
	s.repeatUntil("d1", "saru status || true", "ip addr del")
	s.repeatUntil("d1", "saru events --verbose", "took 0-255")
	s.mustRun("d1", "systemctl stop saru.target")
	s.RunStep(step{Host: "d1", Command: "ip address", WantOutput: vip})
}

func TestChangeoverInTheWrongOrderEndsWithOneOwner(t *testing.T) {
	s := newProxyPair(t)
	s.startKeepalived("An active and a standby", "s/state MASTER/nopreempt/\n"+addRoutesAndRule)
	s.runSections("Convert")
	s.runOnPair("kill -s KILL -- -$(cat /run/keepalived.pid)")
	s.mustRun("d2", "systemctl start saru.target")
	s.repeatUntil("d2", "saru status", "has share 1")
	s.mustRun("d1", "systemctl start saru.target")
	s.repeatUntil("d1", countOwnersEntries, "<0>")
	s.awaitConnsTo(vip, "d2")
}

func TestStopDuringChangeoverRemovesTheAddress(t *testing.T) {
	s := newProxyPair(t)
	s.startKeepalived("An active and a standby", addRoutesAndRule)
	s.runSections("Convert")
	s.runOnPair("kill -s KILL -- -$(cat /run/keepalived.pid)")
	s.mustRun("d1", "systemctl start saru.target; systemctl stop saru.target")
	s.RunStep(step{Host: "d1", Command: countOwnersEntries, WantOutput: "<0>"})
}

// The files prefer d1 for both instances, and d1 starts first.
func TestChangeoverOfCrossedInstancesMovesNoAddress(t *testing.T) {
	s := newProxyPair(t)
	c := s.startKeepalived("An active and a standby", "")
	const addInstance = `printf 'vrrp_instance VI_2 {\ninterface eth0\nvirtual_router_id 52\nnopreempt\npriority %d\nvirtual_ipaddress {\n10.9.0.101/24\n}\n}\n' >>%s; systemctl reload keepalived`
	s.mustRun("d2", fmt.Sprintf(addInstance, 50, keepalivedConf))
	c.conns = append(s.awaitConnsTo("10.9.0.101", "d2")[:4], c.conns...)
	s.mustRun("d1", fmt.Sprintf(addInstance, 100, keepalivedConf))
	line := regexp.MustCompile("kill -s KILL.*saru.target").FindString(c.convert(""))
	l := c.runUnderLoad([]step{
		{Host: "d1", Command: fmt.Sprintf("%s & sleep 1; ssh d2 '%[1]s'; wait", line)},
		{Host: "d1", Command: "saru health", WantOutput: "healthy", Repeat: true},
	})
	c.assertShortWaits(l)
	s.runOnPair("[ $(saru events --verbose | grep -c 'took 0-255') = 1 ]")
}

func TestChangeoverOfDatabaseKeepsItsPrimary(t *testing.T) {
	s := newProxyPair(t)
	s.runOnPair(`printf '#!/bin/sh\necho $1 >>/var/log/roles\n[ -e /run/db ] || { setsid sleep infinity & echo $! >/run/db; }\n' >/usr/local/bin/role; chmod +x /usr/local/bin/role`)
	var edits string
	for _, role := range []string{"master", "backup", "fault", "stop"} {
		edits += fmt.Sprintf("/virtual_router_id/a notify_%s \"/usr/local/bin/role %[1]s\"\n", role)
	}
	assertNewRoles := func(host, want string) {
		t.Helper()
		got := s.RunStep(step{Host: host, Command: "xargs </var/log/roles", WantOutput: want, Repeat: true})
		if got != want {
			t.Errorf("the scripts of %s ran for %q, want %q", host, got, want)
		}
		s.mustRun(host, "rm /var/log/roles")
	}
	c := s.startKeepalived("An active and a standby", edits)
	assertNewRoles("d1", "backup master")
	assertNewRoles("d2", "backup")

	c.goToSaru("Hand over", "")
	assertNewRoles("d1", "master")
	assertNewRoles("d2", "backup")
	s.runOnPair("kill -0 $(cat /run/db)")
	s.mustRun("d2", "test -s /etc/systemd/system/saru.service.d/saru-notify.conf")

	c.goBack()
	assertNewRoles("d1", "backup master")
	assertNewRoles("d2", "backup")
}

const (
	addPersistence = "/lb_algo/a persistence_timeout 900\n"
	addSyncDaemon  = `1i global_defs {\nlvs_sync_daemon eth0 VI_1\n}` + "\n"
	changeToNAT    = `s/lb_kind DR/lb_kind NAT/; s/server 10.9.0.2/server 192.168.6.2/; /10.9.0.100.24/a 192.168.6.1/24 dev eth1` + "\n"
)

func TestChangeoverOfDirectRoutingKeepsConnections(t *testing.T) {
	s, _ := newDirectRoutingSite(t, keepalivedGuide, "bookworm-lvs", "d1", "d2")
	s.changeVirtualServerOver("", "Hand over", "")
}

const straightToActiveActive = "Converting straight to active/active"

func TestConvertedPairLetsAllDirectorsServeAndKeepsConnections(t *testing.T) {
	need.Variation(t)
	s, _ := newDirectRoutingSite(t, keepalivedGuide, "bookworm-lvs", "d1", "d2")
	c := s.startKeepalived("With virtual servers", addPersistence)
	assertUnmoved := c.addPersistentClients()
	c.goToSaru("Hand over", "")
	s.runSections("Letting all directors serve")
	s.assertConnsAlive(c.conns)
	assertUnmoved()
}

func TestChangeoverWithSyncDaemonKeepsConnections(t *testing.T) {
	need.Variation(t)
	s, _ := newDirectRoutingSite(t, keepalivedGuide, "bookworm-lvs", "d1", "d2")
	s.changeVirtualServerOver(addSyncDaemon, straightToActiveActive, "--mode forward")
}

func TestChangeoverOfNATKeepsConnections(t *testing.T) {
	need.Variation(t)
	s := newNATPair(t)
	s.changeVirtualServerOver(changeToNAT+"s,100/24,100,\n"+addSyncDaemon, "Hand over", "")
}

func TestChangeoverToActiveActiveNATKeepsConnections(t *testing.T) {
	need.Variation(t)
	s := newNATPair(t)
	s.changeVirtualServerOver(changeToNAT, straightToActiveActive, "--mode flood --gateway 192.168.6.1")
}

func newNATPair(t *testing.T) *site {
	s := newSiteWithTwoLANs(t, keepalivedGuide, "bookworm-lvs")
	s.runOnPair("sysctl net.ipv4.ip_forward=1")
	for _, server := range []string{"r1", "r2"} {
		s.Machine(server).SetGateway("192.168.6.1")
	}
	return s
}

// changeVirtualServerOver also drains d1, so that d2 must have the old connections and templates.
func (s *site) changeVirtualServerOver(edits, section, initFlags string) {
	c := s.startKeepalived("With virtual servers", addPersistence+edits)
	assertUnmoved := c.addPersistentClients()
	c.goToSaru(section, initFlags)
	// A real server could not answer the director's own calls from the virtual IP.
	s.repeatUntil("d1", "ip route get "+vip+" | grep -v 'src "+vip+"'", " src ")
	for _, st := range c.listFittingSteps("Clean up") {
		s.RunStep(st)
	}
	for _, host := range []string{"d1", "d2"} {
		s.repeatUntil(host, "! grep -q legacy /etc/saru/syncd.toml || { ls /var/lib/saru/legacy-closed-* && syncd status | grep 'legacy *closed'; } && echo safe", "safe")
	}
	s.mustRun("d1", "saru drain")
	s.assertConnsAlive(c.conns)
	assertUnmoved()
	s.mustRun("d1", "saru undrain")
	c.goBack()
	assertUnmoved()
}

// HAProxy's worker belongs to another user than the check, which may signal it only with CAP_KILL.
func TestConvertedScriptsKeepTheirUserAndTheSandbox(t *testing.T) {
	need.Variation(t)
	s := newProxyPair(t)
	s.mustRun("d1", `set -e
printf 'global\n    user haproxy\n' >>/etc/haproxy/haproxy.cfg
systemctl restart haproxy
pgrep -u haproxy haproxy
useradd --system keepalived_script
printf '#!/bin/bash\n[ $(pgrep -c haproxy) -gt 0 ] && ps -o user:32= -p $$ | grep -q keepalived_script\n' >/usr/local/bin/check
chmod 755 /usr/local/bin/check
cat >/run/old.conf <<'END'
global_defs {
  enable_script_security
}
vrrp_script own {
  script /usr/local/bin/check
  timeout 30
}
vrrp_script worker {
  script "/usr/bin/pkill -0 -u haproxy haproxy"
  user root
  timeout 30
}
vrrp_script name {
  script "/usr/bin/pgrep -x haproxy"
}
vrrp_instance VI_1 {
  interface eth0
  virtual_ipaddress {
    10.9.0.100/24
  }
  track_script {
    own
    worker
    name
  }
}
END
saru init --from /run/old.conf --peers 10.9.0.2 --start
test ! -e /etc/systemd/system/saru.service.d/saru-notify.conf
grep -q 'NoNewPrivs:.1' /proc/$(systemctl show -P MainPID saru)/status`)
	s.repeatUntil("d1", `echo "<$(saru status --json | grep -o '"last_result": *"passing"' | wc -l)>"`, "<3>")
	s.awaitConnsTo(vip, "d1")
}
