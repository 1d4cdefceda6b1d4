package sysctl

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Claims are settings that several shares or daemons may need at once. The last one that releases
// a setting restores it.
//
// Each setting has a file in Dir, on which its users hold a shared lock. The file has the original
// and the claimed value, or is empty if the operator has set that value. A crash ends the lock, so
// the next Release restores what the crashed process has left.
//
// Claims are not safe for concurrent use.
type Claims struct {
	Dir       string
	lockByKey map[string]*os.File
}

// keySeparator stands for the slashes of a key in a file's name. No interface has it in its name.
const keySeparator = ":"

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
	path := filepath.Join(c.Dir, strings.ReplaceAll(key, "/", keySeparator))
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
	saved, _ := os.ReadFile(path)
	if original, claimed, _ := strings.Cut(string(saved), " "); claimed == old {
		old = original
	}
	if err := os.WriteFile(path, []byte(old+" "+value), 0o600); err != nil {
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
	dir, err := openLocked(c.Dir, os.O_RDONLY, unix.LOCK_EX)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	for _, name := range names {
		err = errors.Join(err, restoreIfUnclaimed(filepath.Join(c.Dir, name)))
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
	key := strings.ReplaceAll(filepath.Base(path), keySeparator, "/")
	var original, claimed string
	_, err = fmt.Fscan(lock, &original, &claimed)
	isOurValue := err == nil && strings.HasPrefix(filepath.Clean(key), "net/") && Value(key) == claimed
	if isOurValue && !isSetByIPForward(key) {
		if err := Write(key, original); err != nil {
			return err
		}
	}
	return os.Remove(path)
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
