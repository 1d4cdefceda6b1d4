package fitness

import (
	"fmt"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// This file has events around a healthy pair, at which saru must do nothing.

func TestRouterThatOnlyAnswersARPMovesNothing(t *testing.T) {
	s := sarulab.NewCalmPair(t, sarulab.SingleOwnerKeys+sarulab.NamedPortKey)
	s.KeepPool()
	s.RunIn(s.Neighbour, "sysctl -qw net.ipv4.ip_forward=0")
	s.Watch(sarulab.ProbeVerdictTime, verdict.Degraded, s.Nodes...)
	s.RunIn(s.Neighbour, "sysctl -qw net.ipv4.ip_forward=1")
	s.Nodes[0].AwaitLevel(verdict.Healthy)
}

func TestRouterThatDropsOnlyProbesIsNoOutageForIdleClient(t *testing.T) {
	need.Long(t)
	s := sarulab.NewCalmPair(t, sarulab.SingleOwnerKeys+sarulab.NamedPortKey)
	c := s.Connect()
	defer c.Close()
	s.RunIn(s.Neighbour, "sysctl -qw net.ipv4.ip_forward=0")
	s.Watch(sarulab.ProbeVerdictTime, verdict.Degraded, s.Nodes...)
}

func TestLongPauseOfLANClosesNoHolder(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]string{"single": sarulab.SingleOwnerKeys, "forward": "mode = 'forward'\n"} {
		t.Run(name, func(t *testing.T) {
			s := sarulab.NewCalmPair(t, keys+sarulab.NamedPortKey)
			s.KeepPool()
			s.RunIn(s.SwitchNS, "nft add table bridge pause ; add chain bridge pause frames { type filter hook forward priority 0 ; policy drop ; }")
			s.Watch(5*time.Second, verdict.NotServed, s.Nodes...)
			s.RunIn(s.SwitchNS, "nft delete table bridge pause")
			s.Watch(5*time.Second, verdict.NotServed, s.Nodes...)
			s.Nodes[0].AwaitLevel(verdict.Healthy)
		})
	}
}

func TestAllowListMovesNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keys            string
		hasPool, isLong bool
	}{
		"single":             {sarulab.SingleOwnerKeys + sarulab.NamedPortKey, true, false},
		"single, no port":    {sarulab.SingleOwnerKeys, true, true},
		"single, no clients": {sarulab.SingleOwnerKeys + sarulab.NamedPortKey, false, true},
		"forward":            {"mode = 'forward'\n" + sarulab.NamedPortKey, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			if c.isLong {
				need.LongCase(t)
			}
			s := sarulab.NewCalmPair(t, c.keys)
			worst := verdict.NotServed
			if c.hasPool {
				s.KeepPool()
				worst = verdict.Degraded
			}
			s.AddRuleToAll("ip daddr " + sarulab.VIP4 + " ip saddr != 10.9.0.254 drop")
			s.Watch(sarulab.ProbeVerdictTime, worst, s.Nodes...)
		})
	}
}

func TestIdleClientBehindAllowListIsNoOutage(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, keys := range map[string]string{"single": sarulab.SingleOwnerKeys, "forward": "mode = 'forward'\n"} {
		t.Run(name, func(t *testing.T) {
			s := sarulab.NewCalmPair(t, keys+sarulab.NamedPortKey)
			c := s.Connect()
			defer c.Close()
			s.AddRuleToAll("ip daddr " + sarulab.VIP4 + " ip saddr != 10.9.0.254 drop")
			s.Watch(sarulab.ProbeVerdictTime, verdict.Degraded, s.Nodes...)
			s.AddRuleToAll("ip daddr " + sarulab.VIP4 + " drop")
			s.KeepCalling(s.Neighbour, "", sarulab.VIP4, sarulab.EchoPort)
			s.Nodes[0].AwaitLevel(verdict.NotServed)
		})
	}
}

func TestHostsThatAllowListKeepsOutMoveNothing(t *testing.T) {
	need.Long(t)
	s := sarulab.NewCalmPair(t, sarulab.SingleOwnerKeys+sarulab.NamedPortKey)
	s.KeepPool()
	s.RunIn(s.Neighbour, "ip route add local 10.9.0.192/29 dev lo")
	for i := range 7 {
		s.KeepCalling(s.Neighbour, fmt.Sprint("10.9.0.", 193+i), sarulab.VIP4, sarulab.EchoPort)
	}
	s.Nodes[0].Await(hasAnsweredClients)
	s.AddRuleToAll("ip daddr " + sarulab.VIP4 + " ip saddr != 10.9.0.196-10.9.0.254 drop")
	s.Watch(sarulab.ProbeVerdictTime, verdict.Degraded, s.Nodes...)
}

// A full table of connections, or a firewall's limit, lets the pool go on and admits nobody else.
func TestOwnerThatServesItsPoolKeepsShare(t *testing.T) {
	s := sarulab.NewCalmPair(t, sarulab.SingleOwnerKeys+sarulab.NamedPortKey)
	s.KeepPool()
	s.Nodes[0].BlockVIP("tcp flags syn")
	s.KeepCalling(s.Neighbour, "", sarulab.VIP4, sarulab.EchoPort)
	s.Watch(sarulab.ProbeVerdictTime, verdict.Degraded, s.Nodes...)
	s.Nodes[1].AwaitVerdict(verdict.Degraded, "probes_blocked d1")
}

func TestLimitThatOnlyProbesExceedIsNoOutage(t *testing.T) {
	s := sarulab.NewCalmPair(t, "mode = 'forward'\n"+sarulab.NamedPortKey)
	s.KeepCalling(s.Neighbour, "", sarulab.VIP4, sarulab.EchoPort)
	s.AddRuleToAll("tcp dport 7 tcp flags syn ip saddr != 10.9.0.254 numgen inc mod 2 0 drop")
	s.Watch(sarulab.ProbeVerdictTime, verdict.Degraded, s.Nodes...)
	s.Nodes[0].AwaitExit("health", 1, "a part of the probes is not accepted")
}

func TestFailuresAtUnnamedPortRaiseNoAlarm(t *testing.T) {
	need.Long(t)
	const adminPort = 8404
	s := sarulab.NewCalmPair(t, sarulab.SingleOwnerKeys+sarulab.NamedPortKey)
	s.ServeEchoes(s.Nodes[0], adminPort)
	s.KeepCalling(s.Neighbour, "", sarulab.VIP4, adminPort)
	s.Nodes[0].Await(hasAnsweredClients)
	s.AddRuleToAll(fmt.Sprintf("tcp dport %d drop", adminPort))
	s.Watch(sarulab.ProbeVerdictTime, verdict.Healthy, s.Nodes...)
}

// Both lose their own address of one family, as when DHCP fails, and the standby gets its own back first.
func TestEndOfSharedFaultMovesNoShare(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := &preferredOwner{Lab: sarulab.NewClientLAN(t, 2, sarulab.SingleOwnerKeys).Lab}
	l.EditConfig(sarulab.Pace.Lease.String(), (3 * sarulab.Pace.Lease).String())
	l.startInOrder()
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.Await(sarulab.HasStandby("d2"))
	l.RunIn(d2.NS, "ip address del 2001:db8:9::3/64 dev eth0")
	d1.Await(func(st *api.Status) bool { return st.Members[1].State == "degraded" })
	l.RunIn(d1.NS, "ip address del 2001:db8:9::2/64 dev eth0")
	d1.Await(sarulab.HasState("degraded"))
	l.checkShareStaysAt(d1, 2*time.Second)
	l.RunIn(d2.NS, "ip address add 2001:db8:9::3/64 dev eth0 nodad")
	l.checkShareStaysAt(d1, 3*time.Second)
	l.RunIn(d1.NS, "ip address add 2001:db8:9::2/64 dev eth0 nodad")
	l.checkShareStaysAt(d1, sarulab.ProbeVerdictTime)
}
