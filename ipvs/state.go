package ipvs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"saru/internal/sysctl"
)

// sysctlDir is where IPVS's sysctls of this network namespace are. sysctlKeyDir is the
// same directory as a key of package sysctl.
const (
	sysctlKeyDir = "net/ipv4/vs"
	sysctlDir    = "/proc/sys/" + sysctlKeyDir
)

// A setting is a sysctl and a value: the original one in saved, the wanted one in
// Config.sysctls.
type setting struct {
	Name string `json:"name"`
	Was  string `json:"was"`
}

// A saved holds the settings that a Tap must restore. It is kept in a file, so that
// the next Tap can restore them after a crash.
type saved struct {
	// Where it is valid: this boot, this network namespace.
	Boot    string `json:"boot"`
	Netns   string `json:"netns"`
	Sysctls []setting
}

func here() (saved, error) {
	boot, err := sysctl.Read("kernel/random/boot_id")
	if err != nil {
		return saved{}, fmt.Errorf("boot id: %w", err)
	}
	ns, err := sysctl.Namespace()
	if err != nil {
		return saved{}, fmt.Errorf("network namespace: %w", err)
	}
	return saved{Boot: boot, Netns: ns}, nil
}

// loadSaved reads the file that a Tap before us left. It returns false if
// there is none, or one of another boot or network namespace.
func loadSaved(path string, now saved) (saved, bool, error) {
	s, found, err := sysctl.Load(sysctl.UndoFile(path), parseSaved)
	var corrupt *sysctl.CorruptError
	switch {
	case errors.As(err, &corrupt):
		return now, false, fmt.Errorf("saved kernel settings %s: %w", path, err)
	case err != nil:
		return now, false, fmt.Errorf("saved kernel settings: %w", err)
	case !found || s.Boot != now.Boot || s.Netns != now.Netns:
		return now, false, nil
	}
	return s, true, nil
}

// parseSaved decodes the file. It rejects names outside sysctlDir, because restore
// writes to them.
func parseSaved(b []byte) (s saved, err error) {
	if err := json.Unmarshal(b, &s); err != nil {
		return s, err
	}
	for _, v := range s.Sysctls {
		if filepath.Dir(filepath.Join(sysctlDir, v.Name)) != sysctlDir {
			return s, fmt.Errorf("unexpected sysctl %q", v.Name)
		}
	}
	return s, nil
}

func (s saved) store(path string) error {
	b, err := json.Marshal(s)
	if err == nil {
		err = sysctl.UndoFile(path).Store(append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save kernel settings: %w", err)
	}
	return nil
}

func readSysctl(name string) (string, error) { return sysctl.Read(filepath.Join(sysctlKeyDir, name)) }

func writeSysctl(name, value string) error {
	return sysctl.Write(filepath.Join(sysctlKeyDir, name), value)
}

// apply writes Was to the sysctl, unless the setting already holds.
func (s setting) apply() error {
	now, err := readSysctl(s.Name)
	if err != nil || s.holds(now) {
		return err
	}
	return writeSysctl(s.Name, s.Was)
}

// holds reports whether the value now satisfies s. For sysctlQueue, Was is a lower
// bound.
func (s setting) holds(now string) bool {
	if s.Name == sysctlQueue {
		return !below(now, s.Was)
	}
	return slices.Equal(strings.Fields(now), strings.Fields(s.Was))
}

// below reports whether now is less than bound, or either is not a number.
func below(now, bound string) bool {
	n, nerr := strconv.ParseUint(now, 10, 64)
	b, berr := strconv.ParseUint(bound, 10, 64)
	return nerr != nil || berr != nil || n < b
}

// read saves the current values of the sysctls in want, in order. It skips those
// that the kernel lacks and those already saved. An older version's Tap saved
// fewer, but did not change the others.
func (s *saved) read(want []setting) error {
	for _, w := range want {
		if slices.ContainsFunc(s.Sysctls, func(had setting) bool { return had.Name == w.Name }) {
			continue
		}
		was, err := readSysctl(w.Name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return fmt.Errorf("read sysctl: %w", err)
		}
		s.Sysctls = append(s.Sysctls, setting{w.Name, was})
	}
	return nil
}

// restore puts everything back, the last changed first.
func (s saved) restore() error {
	var errs []error
	for i := len(s.Sysctls) - 1; i >= 0; i-- {
		if err := writeSysctl(s.Sysctls[i].Name, s.Sysctls[i].Was); err != nil {
			errs = append(errs, fmt.Errorf("restore sysctl: %w", err))
		}
	}
	return errors.Join(errs...)
}
