package realrouters

import (
	"net/http"
	"path/filepath"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/released"
)

func TestUpgradeKeepsInterfacesAndPrintedLines(t *testing.T) {
	need.Long(t)
	old := released.Binaries(t, released.Newest)
	withEachDaemon(t, Config{}, func(s *scene) {
		s.d1.BinDir = filepath.Dir(old.Saru)
		s.restartSpeakerWithPrintedLines(s.d1)
		s.must(s.d1.Saru().Terminate(waitTimeout))
		s.must(s.d1.StartSaru("--keep"))
		s.awaitFit(http.StatusOK, s.d1)
		s.withoutLoss(func() {
			s.must(s.d1.Saru().Terminate(waitTimeout))
			s.d1.BinDir = s.BinDir
			s.must(s.d1.StartSaru())
			s.awaitFit(http.StatusOK, s.d1)
			s.awaitServedBy(all)
			s.drainAndUndrain(s.d1, "d2 d3")
		})
	})
}

// restartSpeakerWithPrintedLines gives the routing daemon what 'saru routes' of the director's BinDir prints.
func (s *scene) restartSpeakerWithPrintedLines(d *Director) {
	config := s.directorConfig(d)
	var err error
	config.Snippet, err = d.RunSaru(s.ctx, "routes", string(s.Daemon), "--as", "65001")
	s.must(err)
	s.must(d.Speaker.Kill())
	s.awaitServedBy("d2 d3")
	d.Speaker, err = d.StartSpeaker(s.ctx, config)
	s.must(err)
	s.awaitServedBy(all)
}
