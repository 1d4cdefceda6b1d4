package push

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"saru/internal/base/input"
	"saru/internal/command/configdir"
)

// maxHistoryEntries bounds the pushes in a history, and likewise its other versions.
const maxHistoryEntries = 500

// versionLabel stands in place of a source's address for a version that no push has numbered.
const versionLabel = "version"

// A history says which versions a director's files descend from. It has three kinds of entry:
//
//	"ADDRESS DIGEST"  a push from that director, with its serial number as seconds since 1970
//	"version DIGEST"  another known version, such as the one before the first push, with the zero time
//	"ADDRESS"         the last push that 0.3.0 has made there, with its time
//
// The values have the form of times for 0.3.0. It passes all entries on, and refuses a source that
// lacks one. No clock is read.
type history map[string]time.Time

// readHistory returns an empty history if the file is missing or broken.
func readHistory(dir string) history {
	text, _ := input.ReadFile(filepath.Join(dir, configdir.HistoryFile), input.MaxFileSize)
	return parseHistory(text)
}

func parseHistory(text []byte) (h history) {
	if json.Unmarshal(text, &h) != nil || h == nil {
		return history{}
	}
	return h
}

func hasDigest(entry string) bool { return strings.Contains(entry, " ") }

// listPushes returns the numbered entries, the oldest first.
func (h history) listPushes() []string {
	all := slices.DeleteFunc(slices.Sorted(maps.Keys(h)), func(entry string) bool { return !hasDigest(entry) || h[entry].IsZero() })
	slices.SortStableFunc(all, func(a, b string) int { return h[a].Compare(h[b]) })
	return all
}

// addPush adds a push from the director at addr, unless it only repeats the last one.
func (h history) addPush(addr, digest string) {
	pushes := h.listPushes()
	number := time.Unix(1, 0).UTC()
	if len(pushes) > 0 {
		last := pushes[len(pushes)-1]
		if strings.HasSuffix(last, " "+digest) {
			return
		}
		number = h[last].Add(time.Second)
	}
	for _, entry := range pushes[:max(0, len(pushes)+1-maxHistoryEntries)] {
		delete(h, entry)
	}
	h[addr+" "+digest] = number
}

// addVersions records versions that a later push may replace.
func (h history) addVersions(digests ...string) {
	if len(h)-len(h.listPushes()) >= maxHistoryEntries {
		maps.DeleteFunc(h, func(_ string, number time.Time) bool { return number.IsZero() })
	}
	for _, digest := range digests {
		if !h.knows(digest) {
			h[versionLabel+" "+digest] = time.Time{}
		}
	}
}

func (h history) knows(digest string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(h)), func(entry string) bool { return strings.HasSuffix(entry, " "+digest) })
}

// hasPushes is false before the first push, and after an import.
func (h history) hasPushes() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(h)), func(number time.Time) bool { return !number.IsZero() })
}

// RecordImport begins a new history with the files that are now in dir, so that the next push can
// tell them from an edit.
func RecordImport(dir string) error {
	files, err := configdir.Read(dir)
	if err != nil {
		return err
	}
	h := history{}
	h.addVersions(files.Digest())
	return h.write(dir)
}

// readInitialDigests returns the digest of the files that 'saru init' wrote in dir, if it has recorded one.
func readInitialDigests(dir string) []string {
	record, _ := input.ReadFile(filepath.Join(dir, configdir.InputsFile), input.MaxFileSize)
	digests := strings.Fields(string(record))
	return digests[min(1, len(digests)):]
}

// listMissedBy returns the directors that have made a push which the source lacks. Of the numbered
// pushes the last one stands for all.
func (h history) listMissedBy(source history) (addrs []string) {
	pushes := h.listPushes()
	entries := slices.DeleteFunc(slices.Collect(maps.Keys(h)), hasDigest)
	for _, entry := range append(entries, pushes[max(0, len(pushes)-1):]...) {
		if addr, _, _ := strings.Cut(entry, " "); h[entry].After(source[entry]) {
			addrs = append(addrs, addr)
		}
	}
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// write replaces the history in dir at once.
func (h history) write(dir string) error {
	if len(h) == 0 {
		return os.RemoveAll(filepath.Join(dir, configdir.HistoryFile))
	}
	file, err := os.CreateTemp(dir, configdir.HistoryFile)
	if err != nil {
		return err
	}
	// The file is gone if it was renamed.
	defer os.Remove(file.Name())
	if err := errors.Join(json.NewEncoder(file).Encode(h), file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), filepath.Join(dir, configdir.HistoryFile))
}
