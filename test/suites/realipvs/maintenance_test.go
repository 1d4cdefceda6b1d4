package realipvs

import (
	"errors"
	"strings"
	"testing"

	"saru/test/lib/lab"
	"saru/test/lib/need"
	"saru/test/lib/released"
)

// One of three directors reboots under load, and no connection is refused or
// lost. keepalived fills IPVS: it removes the services when it stops, and at
// boot it starts long after saru.
func TestRebootRefusesNoConnection(t *testing.T) {
	need.Long(t)
	need.Programs(t, "keepalived")
	s := newIPVSCluster(t, lab.Topology{Name: "reboot", Directors: 3, RealServers: 2, Clients: 1}, clusterOptions{manualStart: true})
	for _, d := range s.lab.Directors {
		s.runKeepalived(d, "")
		s.startDirector(d)
	}
	s.awaitAllBucketsServed()
	load := s.startLoad()

	d := s.lab.Directors[0]
	// The units stop saru first. syncd is last here, so it sees the services go.
	for _, daemon := range []string{"saru", "keepalived", "syncd"} {
		s.stopDaemon(d, daemon)
	}
	s.powerCut(d)
	load.assertFlowsAlive("d1 is off")

	s.must(d.Boot())
	s.startDirector(d)
	// Together these last longer than a director with services takes to join.
	for range 2 {
		load.short.awaitProgress("d1 has no services")
	}
	if st := s.saruStatus(d); st.Share.OpenBuckets != 0 {
		t.Errorf("d1 has no services, and takes %d buckets", st.Share.OpenBuckets)
	}
	load.assertFlowsAlive("d1 has no services")

	s.runKeepalived(d, "")
	delete(s.outOfService, d.Name)
	s.awaitAllBucketsServed()
	load.finish("d1 is back")
}

// Three directors of a release are upgraded one after another
// under load, and no connection is refused or lost. On the way, flows move from
// old directors to new ones and from new ones to old ones. They flood in mode auto,
// and one client keeps the shared MAC.
func TestRollingUpgradeLosesNoFlow(t *testing.T) {
	need.Long(t)
	// TestRollingUpgradeFromReleaseLosesNoConnection shows this with the packages.
	need.Variation(t)
	const sharedMAC = "02:73:0a:09:00:64"
	s := newIPVSCluster(t, lab.Topology{
		Name: "upgrade", Directors: 3, RealServers: 2, Clients: 2,
		Services: []lab.Service{{Proto: "tcp", Port: echoPort}},
	}, clusterOptions{manualStart: true, shareConfig: "mode = 'auto'\nmac = '" + sharedMAC + "'"})
	current := s.bin
	old := released.Binaries(t, released.V060)
	s.bin.Saru, s.bin.Syncd = old.Saru, old.Syncd
	for _, d := range s.lab.Directors {
		s.startDirector(d)
	}
	s.awaitAllBucketsServed()
	load := s.startLoad()
	vip := s.lab.Topology.VIP.String()
	isFlooding := func() bool { return strings.Contains(s.runOn(load.client, "ip", "neigh", "show", vip), sharedMAC) }
	s.eventually("the release floods", func() error {
		if !isFlooding() {
			return errors.New("the client lacks the shared MAC")
		}
		return nil
	})
	stale := s.lab.Clients[1]
	s.runOn(stale, "ip", "neigh", "replace", vip, "lladdr", sharedMAC, "dev", lab.Interface, "nud", "permanent")
	load.long.openFlows(stale, initialFlows)

	// The new programs are installed, but the old daemons still run.
	s.bin = current
	for _, d := range s.lab.Directors {
		s.drain(d)
		s.stopDaemon(d, "saru")
		s.stopDaemon(d, "syncd")
		load.assertFlowsAlive(d.Name + " is stopped")
		s.startDirector(d)
		delete(s.outOfService, d.Name)
		s.awaitAllBucketsServed()
		load.assertFlowsAlive(d.Name + " is upgraded")
		load.long.openFlows(stale, flowsPerStep)
	}
	if isFlooding() {
		t.Error("the client still has the shared MAC")
	}
	load.finish("all are upgraded")
}

// A clientLoad consists of long flows and a steady stream of short connections.
type clientLoad struct {
	client *lab.Node
	long   *echoFlows
	short  *connDialer
}

const (
	// shortConnRate is in connections per second.
	shortConnRate = 20
	// With initialFlows, one of three directors gets no flow in 1 run of 60,000.
	initialFlows = 30
	flowsPerStep = 6
)

// startLoad starts the real servers and a load on them.
func (s *ipvsCluster) startLoad() *clientLoad {
	s.t.Helper()
	s.serveEcho(echoPort)
	from := s.lab.Clients[0]
	l := &clientLoad{from, s.newEchoFlows(), s.startDialer(from, shortConnRate)}
	l.long.openFlows(from, initialFlows)
	l.short.awaitProgress("at the start")
	return l
}

// assertFlowsAlive opens more flows, and asserts that every flow is answered.
func (l *clientLoad) assertFlowsAlive(when string) {
	l.long.t.Helper()
	l.long.openFlows(l.client, flowsPerStep)
	l.long.awaitAllAnswered(when)
}

// finish lets the load run for some seconds more, and asserts that no
// connection has failed since it started.
func (l *clientLoad) finish(when string) {
	l.long.t.Helper()
	l.short.awaitProgress(when)
	l.assertFlowsAlive(when)
	l.short.finish()
	l.short.assertNoneFailed()
	all := l.short.readLog().last
	l.long.t.Logf("%d short connections; the slowest took %v", all.Done, all.Slowest)
}
