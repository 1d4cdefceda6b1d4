package settings

import (
	"fmt"
	"slices"
)

// This file has the defaults that depend on other keys of a share.

// ChooseMode returns share.mode, or its default. A server on the directors may keep state that its
// twin lacks, and NAT on all directors needs flooding, so both have one active director.
func (s *ShareSection) ChooseMode() string {
	switch {
	case s.Mode != "":
		return s.Mode
	case s.hasLocalServer(), s.Inside != nil, s.FullNAT:
		return ModeSingle.String()
	}
	return ModeForward.String()
}

// FailsBack returns share.failback, or its default. A move ends the connections to a server on the
// directors, so that server stays where it is. But priorities and a delay act only through a failback.
func (s *ShareSection) FailsBack() bool {
	if s.Failback != nil {
		return *s.Failback
	}
	mode := s.ChooseMode()
	electsOwner := mode == ModeSingle.String() || mode == ModeRouted.String() && len(s.PreferredOwners) > 0
	hasDelay := func(o OverrideSection) bool { return o.FailbackDelay != nil && *o.FailbackDelay != 0 }
	asksForFailback := len(s.Priorities) > 0 || s.FailbackDelay != 0 || slices.ContainsFunc(s.Overrides, hasDelay)
	return asksForFailback || !electsOwner || !s.hasLocalServer()
}

func (s *ShareSection) hasLocalServer() bool { return s.TrafficTarget == "local" }

// fillDependentDefaults runs before the overrides are applied, so all directors get the same values.
func (s *ShareSection) fillDependentDefaults() {
	s.hasDefaultMode = s.Mode == ""
	s.Mode = s.ChooseMode()
	s.Failback = new(s.FailsBack())
}

// describeChangedDefaultMode returns advice if the share has another mode than its file gave up to
// 0.6.0, and otherwise "". A director in the other mode stays out while one of 0.6.0 serves.
func (s *Share) describeChangedDefaultMode() string {
	if !s.File.Share.hasDefaultMode || !s.HasAddresses() {
		return ""
	}
	return fmt.Sprintf(`share.mode is not set, so the mode is %s, while up to 0.6.0 it was flood; `+
		`write mode = "flood" and restart saru if this cluster has run in that mode, and otherwise mode = "%[1]s"`, s.Mode)
}
