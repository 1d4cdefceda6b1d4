package realipvs

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// Three directors have the mode that 'saru init' chooses. Every other cut hits the master, each director
// returns with an empty kernel, and rr would choose other real servers.
func TestForwardedConnectionsSurviveTenPowerCuts(t *testing.T) {
	need.Long(t)
	topology := lab.Topology{Name: "forward", IPv6: true, Directors: 3, RealServers: 3, Clients: 2}
	s := newClusterWithServers(t, topology, routedOptions{directors: 3, realServers: 3, ports: []uint16{ipipPort, directPort}, hasOnlyTCP: true})
	s.startOnLAN("--address", fmt.Sprint(s.lab.Topology.VIP, ",", lab.VIP6), "--target", "ipvs")
	client := s.lab.Clients[0]
	bystander := s.newBystander(s.lab.Clients[1], ipipPort, directPort)
	services := s.services(ipipPort, directPort)
	talking := s.openFlows(client, "tcp", 5, services...)
	var idle routedFlows
	for range 49 {
		idle = append(idle, s.openFlows(client, "tcp", 5, services...)...)
	}
	all := slices.Concat(talking, idle)
	s.awaitMirrored(all)
	s.assertAllForward("at the start", all)
	for cut := range 10 {
		bystander.assertNoPacket(fmt.Sprint("before power cut ", cut+1))
		victim := s.findMaster()
		if cut%2 == 1 {
			others := slices.DeleteFunc(slices.Clone(s.lab.Directors), func(d *lab.Director) bool { return d == victim })
			victim = others[cut/2%2]
		}
		s.cutPowerWhileTalking(victim, talking, cut)
		// The switch floods the frames for a MAC whose port is down, until the lease has ended.
		bystander.forgetPackets()
		s.assertAlive("after it", idle)
		s.must(victim.Boot())
		s.startDaemons(victim)
		s.awaitAllServe("the return of " + victim.Name)
	}
	s.assertAllForward("at the end", all)
	bystander.assertNoPacket("at the end")
	// The counted clock makes this time independent of the machine's load.
	if wait := talking.longestWait(); need.InGuest() && wait > 500*time.Millisecond {
		t.Errorf("a connection has waited for %v", wait)
	}
}

// findMaster returns the director that the first one follows.
func (s *ipvsCluster) findMaster() *lab.Director {
	s.t.Helper()
	st := s.saruStatus(s.poweredDirectors()[0])
	name, _, _ := strings.Cut(st.Master, "@")
	i := slices.IndexFunc(s.lab.Directors, func(d *lab.Director) bool { return d.Name == name })
	if i < 0 {
		s.t.Fatalf("the master is %q", st.Master)
	}
	return s.lab.Directors[i]
}
