package realipvs

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"saru/test/lib/lab"
	"saru/test/lib/need"
	"saru/test/lib/released"
)

// Three directors with one host name and one machine ID need no names in their files.
// They get their default names in a rolling upgrade, beside released directors,
// and no flow is lost then or at a power cut. A director whose syncd is given
// the name of another takes no share.
func TestDirectorsWithSameHostNameFormACluster(t *testing.T) {
	need.Long(t)
	s := newIPVSCluster(t, lab.Topology{
		Name: "identity", Directors: 3, RealServers: 2, Clients: 1,
		Services: []lab.Service{{Proto: "tcp", Port: echoPort}},
	}, clusterOptions{manualStart: true})
	current := s.bin
	old := released.Binaries(t, released.Newest)
	s.bin.Saru, s.bin.Syncd = old.Saru, old.Syncd
	for _, d := range s.lab.Directors {
		s.startDirector(d)
	}
	s.awaitAllBucketsServed()
	s.serveEcho(echoPort)
	flows := s.newEchoFlows()
	flows.openFlows(s.lab.Clients[0], initialFlows)

	s.bin = current
	for _, d := range s.lab.Directors {
		s.stopDaemon(d, "saru")
		s.stopDaemon(d, "syncd")
		s.startWithNodeName(d, "syncd", "")
		s.startWithNodeName(d, "saru", "")
		s.awaitAllBucketsServed()
		flows.awaitAllAnswered(d.Name + " is upgraded")
	}
	for _, d := range s.lab.Directors {
		if mirror, st := s.syncdStatus(d), s.saruStatus(d); !mirror.Synced || len(mirror.Peers) != 2 || mirror.Node != st.Node {
			t.Errorf("%s: saru is %q, and syncd says %+v", d.Name, st.Node, mirror)
		}
	}
	d1, d2 := s.lab.Directors[0], s.lab.Directors[1]
	out, err := d1.Run(t.Context(), s.bin.Saru, "status", "--config", s.configPath(d1, "saru"))
	t.Logf("%s %v", out, err)
	s.eventually("the old names leave no alarm", func() error {
		_, err := d1.Run(t.Context(), s.bin.Saru, "health", "--config", s.configPath(d1, "saru"))
		return err
	})
	flows.openFlows(s.lab.Clients[0], initialFlows)
	s.awaitConnCount("all flows", 2*initialFlows, func(c lab.Conn) bool { return c.State == "ESTABLISHED" })
	s.powerCut(d1)
	flows.awaitAllAnswered("d1 has lost its power")

	s.must(d1.Boot())
	s.startWithNodeName(d1, "syncd", s.syncdStatus(d2).Node)
	s.startWithNodeName(d1, "saru", "")
	const timeToJoin = 18 * time.Second
	s.eventually("d1 has had time to join, and says why it does not", func() error {
		if m := s.syncdStatus(d1); m.UptimeSeconds < timeToJoin.Seconds() || m.Synced || !strings.Contains(m.DegradedReason, "has our name") {
			return fmt.Errorf("%+v", m)
		}
		return nil
	})
	if st := s.saruStatus(d1); st.Share.OpenBuckets != 0 || s.syncdStatus(d2).Synced {
		t.Errorf("d1 has %d buckets, and d2's syncd says %+v", st.Share.OpenBuckets, s.syncdStatus(d2))
	}
	flows.awaitAllAnswered("two syncds have one name")
}

// startWithNodeName starts a daemon that has run before, with a new node name. "" selects the
// default name.
func (s *ipvsCluster) startWithNodeName(d *lab.Director, daemon, name string) {
	s.t.Helper()
	section := map[string]string{"saru": "cluster", "syncd": "sync"}[daemon]
	s.must(s.cluster.Of(d).Set(daemon, fmt.Sprintf("%s.node = %q", section, name)))
	s.startWithPresentFile(d, daemon)
}
