package setup

import (
	"cmp"
	"strings"

	"saru/internal/config"
	"saru/internal/saru/settings"
)

// This file writes a pair whose virtual IP follows a database's primary.

// applyPrimaryFlag sets what --primary_check implies, and refuses what contradicts it.
func (r *Request) applyPrimaryFlag() error {
	if r.PrimaryCheck == "" {
		return nil
	}
	single := settings.ModeSingle.String()
	r.PrimaryCheck = strings.TrimSpace(r.PrimaryCheck)
	if _, err := settings.SplitCommandLine(r.PrimaryCheck); err != nil {
		return config.Invalidf("--primary_check: %v", err)
	}
	switch {
	case r.isConversion():
		return config.Invalidf("--primary_check sets up a new pair; leave out --from, or convert first and then add a [[track]] with primary = true")
	case len(r.Servers) > 0 || cmp.Or(r.Target, targetLocal) != targetLocal || r.HasFullNAT:
		return config.Invalidf("--primary_check is for a database on the directors; for real servers, leave it out and set primary = true in checkd.toml")
	case cmp.Or(r.Mode, single) != single:
		return config.Invalidf("--primary_check lets one director serve, and does not go with mode %s; leave the mode out", r.Mode)
	case len(r.PreferredDirectors) > 0:
		return config.Invalidf("--prefer: with --primary_check the virtual IP goes to the primary; leave the flag out")
	}
	r.ConvertFrom = ""
	r.Mode = single
	r.Target = targetLocal
	return nil
}

// addPrimaryTracker adds the tracker of --primary_check. Two failures in a row take a second, so clients
// soon follow a switchover. The long timeout keeps a busy primary from losing its address.
func (cs *clusterSpec) addPrimaryTracker() {
	if cs.PrimaryCheck == "" {
		return
	}
	var t tomlWriter
	t.writeKey("command", cs.PrimaryCheck)
	t.writeKey("primary", true)
	t.writeKey("interval", "500ms")
	t.writeKey("timeout", "3s")
	t.writeKey("fall", 2)
	for _, s := range cs.shares {
		s.trackers = append(s.trackers, trackerSpec{name: "primary", keys: t.String(), isScript: true})
	}
}
