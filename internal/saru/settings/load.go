package settings

import (
	"errors"
	"fmt"

	"saru/internal/config"
)

// Load is Read, but also fails if an interface or address of any share is missing.
func Load(path string) (*Share, error) {
	s, err := Read(path)
	if err != nil {
		return nil, err
	}
	for _, share := range s.All() {
		if len(share.Missing) > 0 {
			return nil, errors.Join(share.Missing...)
		}
	}
	return s, nil
}

// Read reads and validates the configuration at path. Without a file at the default place
// it returns the defaults. A missing interface or address is no error: Run waits for it.
func Read(path string) (*Share, error) {
	f, err := readFile(path)
	if err != nil {
		return nil, err
	}
	return f.Settings()
}

// Settings validates f. It looks at the machine's interfaces and reads the key
// file, and touches nothing.
func (f *File) Settings() (*Share, error) {
	s, err := f.first()
	if err == nil && len(f.laterShares) > 0 {
		s.Others, err = f.others(s)
	}
	if err == nil {
		for _, share := range s.All() {
			share.Whole = f
		}
	}
	return s, err
}

// others validates the shares after the first, and checks all shares for conflicts.
func (f *File) others(first *Share) (all []*Share, err error) {
	if len(f.laterShares) >= MaxShares {
		return nil, config.Invalidf("%d shares: use at most %d", len(f.laterShares)+1, MaxShares)
	}
	seen := []*Share{first}
	for i, section := range f.laterShares {
		g := *f
		g.Share, g.laterShares = section, nil
		s, err := g.first()
		if err != nil {
			return nil, fmt.Errorf("share %d: %w", section.ID, err)
		}
		s.index, s.Keys, s.Seed = i+1, first.Keys, first.Seed
		if err := s.assignOwnEndpoints(); err != nil {
			return nil, err
		}
		for _, o := range seen {
			if err := checkNoConflict(o, s); err != nil {
				return nil, err
			}
		}
		seen, all = append(seen, s), append(all, s)
	}
	for _, s := range seen {
		for _, o := range seen {
			s.ShareIDs = append(s.ShareIDs, o.ID)
		}
	}
	return all, nil
}
