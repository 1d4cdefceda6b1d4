package settings

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"

	"saru/internal/config"
)

// This file selects the sections that have the key "directors". With them one file fits directors
// that differ. The selection is the first step of the validation, so no other code sees them.

// Directors is the value of the key "directors": addresses of cluster.join, or nil for all.
type Directors []string

// Includes reports whether a section applies to the director with this address.
func (d Directors) Includes(director netip.Addr) bool {
	return d == nil || slices.Contains(d, director.String())
}

// An OverrideSection is a [[share.override]]. Each key that it has replaces the share's on some
// directors. It has only keys on which the directors need not agree.
type OverrideSection struct {
	Directors Directors      `toml:"directors"`
	Addresses []string       `toml:"addresses"`
	Interface string         `toml:"interface"`
	Routes    []string       `toml:"routes"`
	Rules     []string       `toml:"rules"`
	Notify    *NotifySection `toml:"notify"`

	Failback      *bool            `toml:"failback"`
	FailbackDelay *config.Duration `toml:"failback_delay"`
}

// ApplyOverrides returns the section as it holds on one director.
func (s *ShareSection) ApplyOverrides(director netip.Addr) ShareSection {
	own := *s
	own.Overrides = nil
	for _, o := range s.Overrides {
		if !o.Directors.Includes(director) {
			continue
		}
		own.Interface = cmp.Or(o.Interface, own.Interface)
		own.Notify = cmp.Or(o.Notify, own.Notify)
		own.Failback = cmp.Or(o.Failback, own.Failback)
		own.FailbackDelay = *cmp.Or(o.FailbackDelay, &own.FailbackDelay)
		if o.Addresses != nil {
			own.Addresses = o.Addresses
		}
		if o.Routes != nil {
			own.Routes = o.Routes
		}
		if o.Rules != nil {
			own.Rules = o.Rules
		}
	}
	return own
}

func (f *File) listShareSections() []ShareSection {
	return append([]ShareSection{f.Share}, f.additionalShares...)
}

func (f *File) namesDirectors() bool {
	return slices.ContainsFunc(f.Track, func(t TrackSection) bool { return t.Directors != nil }) ||
		slices.ContainsFunc(f.listShareSections(), func(s ShareSection) bool { return len(s.Overrides) > 0 })
}

// selectOwnSections returns f as it holds on this director. While the machine lacks its address in
// the cluster, it returns all sections and an error of config.NotReadyf.
func (f *File) selectOwnSections() (*File, error) {
	if f.director.IsValid() || !f.namesDirectors() {
		return f, nil
	}
	var node Share
	node.ClusterName = f.Cluster.Name
	node.Weight = f.Cluster.Weight
	if err := f.validateCluster(&node); err != nil {
		return nil, err
	}
	if err := f.checkDirectors(node.JoinAddrs); err != nil {
		return nil, err
	}
	own := *f
	own.awaitsOwnAddress = f.Cluster.BindAddr == BindAuto && len(node.MissingPrerequisites) > 0
	if own.awaitsOwnAddress {
		return &own, errors.Join(node.MissingPrerequisites...)
	}
	own.director = node.BindAddr.Addr()
	own.Share = f.Share.ApplyOverrides(own.director)
	own.additionalShares = nil
	for _, s := range f.additionalShares {
		own.additionalShares = append(own.additionalShares, s.ApplyOverrides(own.director))
	}
	return &own, nil
}

// mayBeForAnotherMachine reports whether the interfaces, users and routing tables that f names need
// not fit this machine.
func (f *File) mayBeForAnotherMachine() bool { return f.isOffline || f.awaitsOwnAddress }

// checkDirectors looks at the sections of all directors, because one with a mistyped address
// applies nowhere.
func (f *File) checkDirectors(join []netip.AddrPort) error {
	for _, t := range f.Track {
		if t.Directors == nil {
			continue
		}
		if err := t.Directors.check("track.directors", join); err != nil {
			return err
		}
	}
	for _, s := range f.listShareSections() {
		if err := s.checkOverrides(join); err != nil {
			return err
		}
	}
	return nil
}

func (s *ShareSection) checkOverrides(join []netip.AddrPort) error {
	isNamed := map[string]bool{}
	for _, o := range s.Overrides {
		if err := o.Directors.check("share.override.directors", join); err != nil {
			return err
		}
		for _, director := range o.Directors {
			if isNamed[director] {
				return config.Invalidf("share.override.directors: share %d names %s twice; put that director's keys into one section", s.ID, director)
			}
			isNamed[director] = true
		}
		if o.Failback != nil && len(s.Priorities) == 0 {
			return config.Invalidf("share.override.failback: the directors of share %d must agree on it unless they have share.priorities; set those, or remove the key", s.ID)
		}
		if o.Addresses != nil && !slices.Equal(parseLeadingAddrs(o.Addresses...), parseLeadingAddrs(s.Addresses...)) {
			return config.Invalidf("share.override.addresses of %s: list the addresses of share %d in their order; only the words behind them may differ", o.Directors[0], s.ID)
		}
	}
	return nil
}

func (d Directors) check(key string, join []netip.AddrPort) error {
	if len(d) == 0 {
		return config.Invalidf("%s names no director; list addresses of cluster.join, or remove the section", key)
	}
	for _, director := range d {
		if !slices.ContainsFunc(join, func(at netip.AddrPort) bool { return at.Addr().String() == director }) {
			return config.Invalidf("%s = %q: no such director; write an address of cluster.join, without a port", key, director)
		}
	}
	return nil
}

// AwaitsOwnAddress reports whether c still lacks this director's own sections, because the machine
// has no address of cluster.join yet. All shares then wait.
func (c *Config) AwaitsOwnAddress() bool { return c.ownAddressErr != nil }
