package input

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// ReadDir is os.ReadDir for a directory of at most MaxDirEntries entries.
func ReadDir(path string) ([]fs.DirEntry, error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	entries, err := dir.ReadDir(MaxDirEntries + 1)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if len(entries) > MaxDirEntries {
		return nil, refusal(fmt.Sprintf("%s has more than %s entries", path, FormatCount(MaxDirEntries)))
	}
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	return entries, nil
}

// Glob is filepath.Glob for a pattern that searches at most MaxDirEntries entries in all. Without
// a limit, symbolic links would make the search grow exponentially with the pattern's length.
func Glob(pattern string) ([]string, error) {
	if _, err := filepath.Match(pattern, ""); err != nil {
		return nil, err
	}
	matches, searched := []string{""}, 0
	if filepath.IsAbs(pattern) {
		matches[0] = "/"
	}
	for part := range strings.FieldsFuncSeq(pattern, func(c rune) bool { return c == '/' }) {
		var next []string
		for _, dir := range matches {
			names, err := listCandidates(dir, part)
			searched += max(len(names), 1)
			if errors.Is(err, ErrRefused) || searched > MaxDirEntries+strings.Count(pattern, "/") {
				return nil, refusal(fmt.Sprintf("the wildcards search more than %s files; use a narrower pattern", FormatCount(MaxDirEntries)))
			}
			for _, name := range names {
				if is, err := filepath.Match(part, name); err != nil {
					return nil, err
				} else if is {
					next = append(next, filepath.Join(dir, name))
				}
			}
		}
		matches = next
	}
	return matches, nil
}

// listCandidates returns the names in dir that one part of a pattern may match.
func listCandidates(dir, part string) (names []string, err error) {
	if !strings.ContainsAny(part, `*?[\`) {
		if _, err := os.Lstat(filepath.Join(dir, part)); err != nil {
			return nil, err
		}
		return []string{part}, nil
	}
	entries, err := ReadDir(filepath.Clean(dir))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}
