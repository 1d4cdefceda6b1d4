package sysctl

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"saru/internal/base/input"
)

// An UndoFile is the path of a file that lists the original values of kernel settings.
// Its owner stores the list before it changes a setting, and removes the file when it has
// restored all of them. So a file that exists at a start was left by a crash.
//
// The caller chooses the format, since the file must stay compatible with that daemon's
// earlier releases.
type UndoFile string

// A CorruptUndoFileError reports an UndoFile that was read, but whose content was rejected.
type CorruptUndoFileError struct {
	Err error
}

func (e *CorruptUndoFileError) Error() string { return e.Err.Error() }
func (e *CorruptUndoFileError) Unwrap() error { return e.Err }

// LoadUndoFile reads and parses a file. A missing file is no error, and found is false then. An
// error of parse is returned as a *CorruptUndoFileError.
//
// parse must reject keys that the caller never changes, because the caller will write the
// loaded values to those keys.
func LoadUndoFile[T any](f UndoFile, parse func([]byte) (T, error)) (list T, found bool, err error) {
	b, err := input.ReadFile(string(f), input.MaxFileSize)
	if errors.Is(err, fs.ErrNotExist) {
		return list, false, nil
	}
	if errors.Is(err, input.ErrRefused) {
		return list, false, &CorruptUndoFileError{err}
	}
	if err != nil {
		return list, false, err
	}
	parsed, err := parse(b)
	if err != nil {
		return list, false, &CorruptUndoFileError{err}
	}
	return parsed, true, nil
}

// Store replaces the file's content atomically, and creates its directory if necessary.
// It does not sync: a crash of the machine also resets the kernel's settings.
func (f UndoFile) Store(content []byte) error {
	path := string(f)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(path+".new", content, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// Remove removes the file. A missing file is no error.
func (f UndoFile) Remove() error {
	if err := os.Remove(string(f)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
