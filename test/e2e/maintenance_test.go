package e2e

import (
	"os/exec"
	"testing"

	"saru/test/lab"
	"saru/test/need"
	"saru/test/released"
)

// One of three directors reboots under load, and no connection is refused or
// lost. keepalived fills IPVS: it removes the services when it stops, and at
// boot it starts long after saru.
func TestRebootRefusesNoConnection(t *testing.T) {
	need.Long(t)
	if _, err := exec.LookPath("keepalived"); err != nil {
		t.Skip(err)
	}
	s := newSite(t, lab.Topology{Name: "reboot", Directors: 3, RealServers: 2, Clients: 1}, setup{stopped: true})
	for _, d := range s.lab.Directors {
		s.runKeepalived(d, "")
		s.start(d)
	}
	s.whole()
	load := s.load()

	d := s.lab.Directors[0]
	// The units stop saru first. syncd is last here, so it sees the services go.
	for _, daemon := range []string{"saru", "keepalived", "syncd"} {
		s.stopDaemon(d, daemon)
	}
	s.powerCut(d)
	load.survived("d1 is off")

	if err := d.Boot(); err != nil {
		t.Fatal(err)
	}
	s.start(d)
	// Together these last longer than a director with services takes to join.
	for range 2 {
		load.short.goOn("d1 has no services")
	}
	if st := s.status(d); st.Share.Buckets != 0 {
		t.Errorf("d1 has no services, and takes %d buckets", st.Share.Buckets)
	}
	load.survived("d1 has no services")

	s.runKeepalived(d, "")
	delete(s.off, d.Name)
	s.whole()
	load.finish("d1 is back")
}

// Three directors of a release are upgraded one after another
// under load, and no connection is refused or lost. On the way, flows move from
// old directors to new ones and from new ones to old ones.
func TestRollingUpgradeLosesNoFlow(t *testing.T) {
	need.Long(t)
	released.ForEach(t, rollingUpgrade)
}

func rollingUpgrade(t *testing.T, r released.Release) {
	s := newSite(t, lab.Topology{
		Name: "upgrade", Directors: 3, RealServers: 2, Clients: 1,
		Services: []lab.Service{{Proto: "tcp", Port: talkPort}},
	}, setup{stopped: true})
	current := s.bin
	old := released.Binaries(t, r)
	s.bin.Saru, s.bin.Syncd = old.Saru, old.Syncd
	for _, d := range s.lab.Directors {
		s.start(d)
	}
	s.whole()
	load := s.load()

	s.bin = current // the new programs are installed, the old daemons still run
	for _, d := range s.lab.Directors {
		s.drain(d)
		s.stopDaemon(d, "saru")
		s.stopDaemon(d, "syncd")
		load.survived(d.Name + " is stopped")
		s.start(d)
		delete(s.off, d.Name)
		s.whole()
		load.survived(d.Name + " is upgraded")
	}
	load.finish("all are upgraded")
}

// A load is long flows, and a steady stream of short connections.
type load struct {
	from  *lab.Node
	long  *talks
	short *opener
}

const (
	loadRate   = 20 // short connections a second
	firstFlows = 30 // one of three directors gets none in 1 run of 60,000
	moreFlows  = 6  // at each step
)

// load starts the real servers and a load on them.
func (s *site) load() *load {
	s.t.Helper()
	s.serveEcho(talkPort)
	from := s.lab.Clients[0]
	l := &load{from, s.talks(), s.opener(from, loadRate)}
	l.long.begin(from, firstFlows)
	l.short.goOn("at the start")
	return l
}

// survived opens more flows, and asserts that every flow is answered.
func (l *load) survived(when string) {
	l.long.t.Helper()
	l.long.begin(l.from, moreFlows)
	l.long.allAnswered(when)
}

// finish lets the load run for some seconds more, and asserts that no
// connection has failed since it started.
func (l *load) finish(when string) {
	l.long.t.Helper()
	l.short.goOn(when)
	l.survived(when)
	l.short.finish()
	l.short.noneFailed()
	all := l.short.read().last
	l.long.t.Logf("%d short connections; the slowest took %v", all.Done, all.Slowest)
}
