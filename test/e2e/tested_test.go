package e2e

import (
	"errors"
	"strings"

	"saru/test/fixture/syncdtest"
	"saru/test/lab"
	"saru/test/released"
)

// isFirstRelease reports whether a program is of the first release, which has no BPF.
func isFirstRelease(program string) bool { return strings.Contains(program, released.V010.Commit) }

// backendFor chooses the backend for the next start of d's saru.
func (s *site) backendFor(d *lab.Director) lab.Backend {
	b := lab.TestedBackend()
	switch {
	case isFirstRelease(s.bin.Saru):
		b = "nftables"
	case strings.Contains(s.share, "mode"): // XDP is for mode flood
		b = b.WithoutXDP()
	}
	s.backends[d.Name] = b
	return b
}

// sourceFor chooses the source for the next start of d's syncd.
func (s *site) sourceFor(d *lab.Director) string {
	source := syncdtest.Source()
	if isFirstRelease(s.bin.Syncd) {
		source = "daemon"
	}
	s.sources[d.Name] = source
	return source
}

// usesTested asserts that the serving directors report the chosen backend and source.
func (s *site) usesTested() {
	s.t.Helper()
	for _, d := range s.serving() {
		filter := s.status(d).Filter
		if err := errors.Join(
			s.backends[d.Name].CheckInUse(filter.Backend, filter.XDP),
			lab.CheckSourceInUse(s.sources[d.Name], s.mirror(d).Source),
		); err != nil {
			s.t.Errorf("%s: %v", d.Name, err)
		}
	}
}
