package realipvs

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"saru/test/lib/cluster"
	"saru/test/lib/lab"
)

var modeLine = regexp.MustCompile(`(?m)^mode += .(\w+)`)

// mode returns the mode that the test names, or else the one in which all directors serve.
func (s *ipvsCluster) mode() string {
	if match := modeLine.FindStringSubmatch(s.shareConfig); match != nil {
		return match[1]
	}
	return cluster.ChooseActiveMode(s.shareConfig)
}

// fastPathFor chooses the fast path for the next start of d's saru on a LAN, after backendFor.
func (s *ipvsCluster) fastPathFor(d *lab.Director) lab.FastPath {
	return s.fastPathInMode(d, s.mode())
}

func (s *ipvsCluster) fastPathInMode(d *lab.Director, mode string) lab.FastPath {
	f := cmp.Or(s.ownFastPath, lab.TestedFastPath(s.t.Name()).WithoutXDP())
	s.fastPaths[d.Name] = f.ForShare(mode, s.backends[d.Name]).ForProgram(s.bin.Saru)
	return s.fastPaths[d.Name]
}

// countFastPackets returns how many packets have taken these directors' fast paths. It returns an
// error unless each uses the chosen hook.
func (s *ipvsCluster) countFastPackets(directors ...*lab.Director) (sum uint64, err error) {
	for _, d := range directors {
		st, err := s.askSaru(d)
		if err != nil {
			return 0, err
		}
		if st.Share.FastPath == nil {
			return 0, fmt.Errorf("%s has no fast path", d)
		}
		if err := s.fastPaths[d.Name].CheckInUse(st.Share.FastPath.HookByInterface); err != nil {
			return 0, fmt.Errorf("%s: %w", d, err)
		}
		sum += st.Share.FastPath.Packets
	}
	return sum, nil
}

// confirmFastPath waits until some packet has taken the fast path, if all directors have one. A test
// could otherwise pass on IPVS alone unnoticed. Call it while long flows are routed directly or by IPIP.
func (s *ipvsCluster) confirmFastPath() {
	s.t.Helper()
	for _, d := range s.servingDirectors() {
		if s.isFastPathConfirmed || s.fastPaths[d.Name] == "" || s.process(d, "saru") == nil {
			return
		}
	}
	s.isFastPathConfirmed = true
	s.eventually("packets take the fast path", func() error {
		packets, err := s.countFastPackets(s.servingDirectors()...)
		if err != nil || packets == 0 {
			return cmp.Or(err, errors.New("none has"))
		}
		s.t.Logf("%d packets have taken the fast path", packets)
		return nil
	})
}

// confirmFastPathUnlessNAT is confirmFastPath for the clients that also serve tests of LVS-NAT.
func (s *ipvsCluster) confirmFastPathUnlessNAT() {
	s.t.Helper()
	if !strings.Contains(s.shareConfig, insideConfig) {
		s.confirmFastPath()
	}
}
