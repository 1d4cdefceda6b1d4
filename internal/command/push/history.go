package push

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"saru/internal/base/input"
)

// historyFileName is the file beside saru.toml that has a director's history.
const historyFileName = ".pushes"

// A history says which pushes a director's files come from. It maps the address of each director
// that has pushed to the time of its last push. Only times of the same director are compared, so
// the clocks need not agree.
type history map[string]time.Time

// readHistory returns an empty history if the file is missing or broken.
func readHistory(dir string) history {
	var h history
	text, err := input.ReadFile(filepath.Join(dir, historyFileName), input.MaxFileSize)
	if err != nil || json.Unmarshal(text, &h) != nil || h == nil {
		return history{}
	}
	return h
}

// addPush adds a push from the director at addr. It counts as the last one even if the clock was
// set back.
func (h history) addPush(addr string, now time.Time) {
	if last := h[addr]; !now.After(last) {
		now = last.Add(time.Second)
	}
	h[addr] = now.UTC()
}

// listMissedBy returns the directors whose last push in h is not in the source's history.
func (h history) listMissedBy(source history) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h)), func(addr string) bool { return !h[addr].After(source[addr]) })
}

// write replaces the history in dir at once.
func (h history) write(dir string) error {
	file, err := os.CreateTemp(dir, historyFileName)
	if err != nil {
		return err
	}
	// The file is gone if it was renamed.
	defer os.Remove(file.Name())
	if err := errors.Join(json.NewEncoder(file).Encode(h), file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), filepath.Join(dir, historyFileName))
}
