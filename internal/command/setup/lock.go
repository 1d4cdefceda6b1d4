package setup

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// lockFileName exists while a command changes its folder. Only its owner can open it, and so lock it.
const lockFileName = ".lock"

// releasedLockWait is time enough for a command of an earlier release to write its files.
const releasedLockWait = time.Second

// TryLockFolder keeps other commands from changing the files in folder, until unlock is called and
// folder is closed. It reports false if another command has the lock.
func TryLockFolder(folder *os.File) (unlock func(), ok bool) {
	path := filepath.Join(folder.Name(), lockFileName)
	lock, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		// The caller cannot write here either, and will report that.
		return func() {}, true
	}
	if isLockedByOther(lock) {
		lock.Close()
		return nil, false
	}
	// The last holder may have removed the file since it was opened here.
	opened, _ := lock.Stat()
	if present, _ := os.Lstat(path); !os.SameFile(opened, present) {
		lock.Close()
		return TryLockFolder(folder)
	}
	// Releases up to 0.5.0 lock the folder itself. Every user can do that, so the wait is short.
	for end := time.Now().Add(releasedLockWait); isLockedByOther(folder) && time.Now().Before(end); {
		time.Sleep(releasedLockWait / 20)
	}
	return func() {
		os.Remove(path)
		lock.Close()
	}, true
}

// isLockedByOther takes the lock if it is free.
func isLockedByOther(f *os.File) bool {
	return errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}
