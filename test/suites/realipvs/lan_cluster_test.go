package realipvs

import (
	"fmt"
	"os"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/lib/lab"
)

// startOnLAN runs 'saru init' with these flags, starts all daemons, and waits until all directors serve.
func (s *routedCluster) startOnLAN(flags ...string) {
	s.t.Helper()
	s.must(s.cluster.SetUp(s.ctx, flags...))
	for _, d := range s.lab.Directors {
		own := s.cluster.Of(d)
		text, err := os.ReadFile(own.Path("saru.toml"))
		s.must(err)
		mode := modeLine.FindStringSubmatch(string(text))[1]
		s.must(own.Set("saru", "[share]\n"+s.fastPathInMode(d, mode).ConfigLine(), s.socketKeys(d, "saru")+"expect = ['syncd', 'checkd']"))
		s.must(own.Set("syncd", fmt.Sprintf("kernel.source = %q", s.sourceFor(d)), s.socketKeys(d, "syncd")))
	}
	s.writeCheckdConfig()
	for _, d := range s.lab.Directors {
		s.startDaemons(d)
	}
	s.awaitAllServe("the start")
}

// cutPowerWhileTalking cuts a director's power while the flows make requests. Each number of a cut
// has another moment between two heartbeats.
func (s *routedCluster) cutPowerWhileTalking(d *lab.Director, talking routedFlows, number int) {
	s.t.Helper()
	stop := s.keepTalking(talking, 50*time.Millisecond)
	time.Sleep(time.Duration(100+number*11) * time.Millisecond)
	s.must(d.CutLink())
	time.Sleep(time.Second)
	stop()
	s.assertAlive("at the power cut of "+d.Name, talking)
	s.must(d.PowerCut())
}

func (s *routedCluster) startDaemons(d *lab.Director) {
	for _, daemon := range []string{"checkd", "syncd", "saru"} {
		s.startRoutedDaemon(d, daemon)
	}
}

func (s *routedCluster) awaitAllServe(after string) {
	s.t.Helper()
	s.awaitHealth(after, waitTimeout, verdict.Healthy, allServe(s.directors))
}

// assertAllForward asserts that a request on every flow brings packets to each director.
func (s *routedCluster) assertAllForward(when string, flows routedFlows) {
	s.t.Helper()
	before := map[*lab.Director]uint64{}
	for _, d := range s.lab.Directors {
		before[d] = s.saruStatus(d).Filter.AcceptedPackets
	}
	s.assertAlive(when, flows)
	for d, count := range before {
		s.await(d.Name+" has counted its part", func() error {
			if got := s.saruStatus(d).Filter.AcceptedPackets - count; got < uint64(len(flows)/s.directors/2) {
				return fmt.Errorf("%d packets for %d flows", got, len(flows))
			}
			return nil
		})
	}
}
