package lan

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"saru/internal/sysctl"
)

// A state lists the changes that Close undoes. Each is written to a file first, so
// that a start after a crash can undo it too.
type state struct {
	file    string // "" for memory only
	unnoted error  // why the file does not have all of it

	Sysctls map[string]change // below /proc/sys
	Local   []netip.Prefix    // on lo, ours
}

type change struct{ Old, New string }

// openState reads the state that a crash left in file, with the original values. A
// corrupt file does not prevent the start. It is renamed with the suffix unreadable,
// and damaged has the reason.
func openState(file string) (s state, damaged, err error) {
	s = state{file: file, Sysctls: make(map[string]change)}
	if file == "" {
		return s, nil, nil
	}
	had, found, err := sysctl.Load(sysctl.UndoFile(file), parseState)
	var corrupt *sysctl.CorruptError
	if errors.As(err, &corrupt) {
		damaged, err = fmt.Errorf("%s%s: %w", file, unreadable, corrupt.Err), os.Rename(file, file+unreadable)
	}
	if err != nil {
		return s, nil, fmt.Errorf("lan: state file: %w", err)
	}
	if !found {
		return s, damaged, nil
	}
	had.file = file
	return had, nil, nil
}

// unreadable is the suffix for a corrupt file.
const unreadable = ".unreadable"

// parseState ignores fields that it does not know, which a later version wrote.
func parseState(b []byte) (s state, err error) {
	if err := json.Unmarshal(b, &s); err != nil {
		return s, err
	}
	for key := range s.Sysctls {
		if filepath.Clean(key) != key || !strings.HasPrefix(key, "net/ipv4/conf/") {
			return s, fmt.Errorf("unexpected key %q", key)
		}
	}
	for _, vip := range s.Local {
		if !vip.IsValid() {
			return s, errors.New("an empty address")
		}
	}
	if s.Sysctls == nil {
		s.Sysctls = make(map[string]change)
	}
	return s, nil
}

// own notes that an address is about to be ours.
func (s *state) own(vip netip.Prefix) {
	if !slices.Contains(s.Local, vip) {
		s.Local = append(s.Local, vip)
		s.note()
	}
}

func (s *state) disown(vip netip.Prefix) {
	s.Local = slices.DeleteFunc(s.Local, func(p netip.Prefix) bool { return p == vip })
}

// note writes the file. A failure, as on a full disk, does not stop the service.
func (s *state) note() { s.unnoted = s.store() }

func (s *state) store() error {
	if s.file == "" {
		return nil
	}
	b, err := json.Marshal(s)
	if err == nil {
		err = sysctl.UndoFile(s.file).Store(b)
	}
	if err != nil {
		return fmt.Errorf("lan: state file: %w", err)
	}
	return nil
}

func (s *state) remove() error {
	if s.file == "" {
		return nil
	}
	if err := sysctl.UndoFile(s.file).Remove(); err != nil {
		return fmt.Errorf("lan: state file: %w", err)
	}
	return nil
}
