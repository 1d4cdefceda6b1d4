package engine

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"

	"saru/internal/base/input"
	"saru/internal/interdaemon/ownership"
)

// maxRoutedFileSize is more than the most addresses that saru can report take, in bytes.
const maxRoutedFileSize = 4 << 20

// A routedFile keeps the routed addresses for the next run of syncd, which may begin while saru
// is dead. After New only the goroutine of pollOwnership uses it.
type routedFile struct {
	// path is "" if nothing is kept.
	path   string
	stored []ownership.RoutedShare
}

// load gives the stored addresses to t. A missing file is no error.
func (f *routedFile) load(t *ownership.Tracker) error {
	if f.path == "" {
		return nil
	}
	text, err := input.ReadFile(f.path, maxRoutedFileSize)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var shares []ownership.RoutedShare
	if err := json.Unmarshal(text, &shares); err != nil {
		return err
	}
	if err := t.RestoreRoutedShares(shares); err != nil {
		return err
	}
	f.stored = shares
	return nil
}

// store writes the shares unless the file has them.
func (f *routedFile) store(shares []ownership.RoutedShare) error {
	if f.path == "" || slices.EqualFunc(shares, f.stored, ownership.RoutedShare.Equal) {
		return nil
	}
	text, err := json.Marshal(shares)
	if err != nil {
		return err
	}
	if err := os.WriteFile(f.path+".new", text, 0o644); err != nil {
		return err
	}
	if err := os.Rename(f.path+".new", f.path); err != nil {
		return err
	}
	f.stored = shares
	return nil
}
