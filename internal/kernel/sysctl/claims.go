package sysctl

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Claims are settings that several shares or daemons may need at once. The last one that releases
// a setting restores it.
//
// Each setting has a file in Dir, on which its users hold a shared lock. The file has the original
// and the claimed value, and perhaps markBesideIPForward. It is empty if the operator has set that value. A crash ends the lock, so
// the next Release restores what the crashed process has left.
//
// Claims are not safe for concurrent use.
type Claims struct {
	Dir       string
	lockByKey map[string]*os.File
}

// keySeparator stands for the slashes of a key in a file's name. No interface has it in its name.
const keySeparator = ":"

// markBesideIPForward records that the operator had turned off one interface's forwarding while ip_forward was on.
const markBesideIPForward = "beside-ip-forward"

// Set claims a key, and gives it a value without spaces. A further call restores that value.
func (c *Claims) Set(key, value string) error {
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return err
	}
	dir, err := openLocked(c.Dir, os.O_RDONLY, unix.LOCK_EX)
	if err != nil {
		return err
	}
	defer dir.Close()
	path := filepath.Join(c.Dir, fileNameOf(key))
	if c.lockByKey[key] == nil {
		lock, err := openLocked(path, os.O_RDONLY|os.O_CREATE, unix.LOCK_SH)
		if err != nil {
			return err
		}
		if c.lockByKey == nil {
			c.lockByKey = map[string]*os.File{}
		}
		c.lockByKey[key] = lock
	}
	old, err := Read(key)
	if err != nil || old == value {
		return err
	}
	// A claim that changes its value keeps the operator's original.
	if original, isChanged := readOriginal(path); isChanged {
		old = original
	}
	record := old + " " + value
	if isSetByIPForward(key) {
		record += " " + markBesideIPForward
	}
	if err := os.WriteFile(path, []byte(record), 0o600); err != nil {
		return err
	}
	return Write(key, value)
}

// Release gives up all claims, and restores each setting that nobody else claims.
func (c *Claims) Release() error {
	for _, lock := range c.lockByKey {
		// A child that has not reached its exec yet would keep the lock beyond Close.
		_ = unix.Flock(int(lock.Fd()), unix.LOCK_UN)
		lock.Close()
	}
	c.lockByKey = nil
	return restoreAllUnclaimed(c.Dir, "*")
}

// RestoreUnclaimed restores the settings that match a pattern, unless somebody claims them.
func RestoreUnclaimed(dir, keyPattern string) error {
	return restoreAllUnclaimed(dir, fileNameOf(keyPattern))
}

// ListChanged returns the keys that match a pattern, and have their value only because of a claim.
// That may be the claim of a process that has crashed.
func ListChanged(dir, keyPattern string) (keys []string) {
	for _, path := range listFiles(dir, fileNameOf(keyPattern)) {
		if _, isChanged := readOriginal(path); isChanged {
			keys = append(keys, keyOf(path))
		}
	}
	return keys
}

func fileNameOf(key string) string { return strings.ReplaceAll(key, "/", keySeparator) }

func keyOf(path string) string { return strings.ReplaceAll(filepath.Base(path), keySeparator, "/") }

func listFiles(dir, namePattern string) (paths []string) {
	// A folder that cannot be read has no claims, and the patterns are valid.
	names, _ := fs.Glob(os.DirFS(dir), namePattern)
	for _, name := range names {
		paths = append(paths, filepath.Join(dir, name))
	}
	return paths
}

func restoreAllUnclaimed(dir, namePattern string) error {
	lock, err := openLocked(dir, os.O_RDONLY, unix.LOCK_EX)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer lock.Close()
	for _, path := range listFiles(dir, namePattern) {
		err = errors.Join(err, restoreIfUnclaimed(path))
	}
	return err
}

func restoreIfUnclaimed(path string) error {
	lock, err := openLocked(path, os.O_RDONLY, unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil
	}
	if err != nil {
		return err
	}
	defer lock.Close()
	if original, isChanged := readOriginal(path); isChanged {
		if err := Write(keyOf(path), original); err != nil {
			return err
		}
	}
	return os.Remove(path)
}

// readOriginal reads the file of a claim. isChanged is false if the present value is not that claim's doing.
func readOriginal(path string) (original string, isChanged bool) {
	text, _ := os.ReadFile(path)
	key := keyOf(path)
	fields := strings.Fields(string(text))
	if len(fields) < 2 || !strings.HasPrefix(filepath.Clean(key), "net/") || Value(key) != fields[1] {
		return "", false
	}
	return fields[0], slices.Contains(fields, markBesideIPForward) || !isSetByIPForward(key)
}

// isSetByIPForward reports whether key is an interface's forwarding, which another program, such as
// Docker, has turned on for all interfaces meanwhile.
func isSetByIPForward(key string) bool {
	isForwarding, _ := filepath.Match("net/ipv4/conf/*/forwarding", key) // The pattern is valid.
	return isForwarding && IsOn("net/ipv4/ip_forward")
}

func openLocked(path string, flags, how int) (*os.File, error) {
	f, err := os.OpenFile(path, flags, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), how); err != nil {
		f.Close()
		return nil, &os.PathError{Op: "lock", Path: path, Err: err}
	}
	return f, nil
}
