package configdir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/google/renameio/v2"
	"golang.org/x/sys/unix"

	"saru/internal/base/private"
)

// OldSuffix ends the name under which a replaced or removed file is kept.
const OldSuffix = ".old"

// RejectedSuffix ends the name under which an undo keeps the file that it takes back.
const RejectedSuffix = ".rejected"

// Apply writes the update. A reader sees each file either old or new, never in part. All content is
// on disk before the first file changes, so a full disk changes none.
func (u *Update) Apply() (err error) {
	if err := os.MkdirAll(u.dir, 0o755); err != nil {
		return err
	}
	folder, err := os.Open(u.dir)
	if err != nil {
		return err
	}
	defer folder.Close()
	unlock, ok := TryLockFolder(folder)
	if !ok {
		return NotWrittenError{fmt.Errorf("another command is changing %s; try again", u.dir)}
	}
	defer unlock()
	if now, err := Read(u.dir); err != nil {
		return err
	} else if !maps.EqualFunc(now, u.present, bytes.Equal) {
		return NotWrittenError{fmt.Errorf("a file in %s has changed meanwhile; try again", u.dir)}
	}
	staged, err := u.stage()
	defer func() {
		for _, s := range staged {
			// The file is gone if it was renamed.
			os.Remove(s.temporary)
		}
	}()
	if err != nil {
		return NotWrittenError{err}
	}
	for _, s := range staged {
		if err = os.Rename(s.temporary, s.final); err != nil {
			break
		}
		syncFolder(filepath.Dir(s.final))
	}
	for _, name := range u.Removed {
		if err == nil {
			// Of a symbolic link only the link goes.
			err = os.Remove(filepath.Join(u.dir, name))
		}
	}
	if err != nil {
		return fmt.Errorf("%w; some files in %s may be new, and their predecessors end in %s; remove the cause and try again", err, u.dir, u.copySuffix)
	}
	syncFolder(u.dir)
	return nil
}

// Restrict hides the daemons' files in dir, and their copies, from other users. Like Apply, it
// treats the target of a link as the daemon's file.
func Restrict(dir string) error {
	errs := []error{private.RestrictConfigFiles(filepath.Join(dir, SaruFile))}
	for _, name := range []string{CheckdFile, SyncdFile, SaruFile} {
		path := filepath.Join(dir, name)
		if _, err := os.Readlink(path); err == nil {
			errs = append(errs, private.RestrictFile(path))
		}
	}
	return errors.Join(errs...)
}

// DescribeRestrictError returns the note for an error of Restrict, which stops no command.
func DescribeRestrictError(err error) string {
	return "other users can read a file that may hold secrets: " + strings.ReplaceAll(err.Error(), "\n", "; ")
}

// KeepCopies saves those earlier files that differ from the present ones, as Apply does when it
// replaces a file. It is for the director on which the operator has edited them.
func (u *Update) KeepCopies(earlier Files) error {
	for name, text := range earlier {
		if !bytes.Equal(text, u.present[name]) {
			if err := replacePrivately(filepath.Join(u.dir, name+u.copySuffix), text); err != nil {
				return err
			}
		}
	}
	return nil
}

// replacePrivately differs from renameio.WriteFile, which would keep the mode of an existing file.
func replacePrivately(path string, text []byte) error {
	file, err := renameio.NewPendingFile(path, renameio.WithTempDir(filepath.Dir(path)), renameio.WithPermissions(private.Mode))
	if err != nil {
		return err
	}
	defer file.Cleanup()
	if _, err := file.Write(text); err != nil {
		return err
	}
	return file.CloseAtomicallyReplace()
}

// ListCopies returns the paths under which Apply keeps the present files.
func (u *Update) ListCopies() (paths []string) {
	for _, name := range slices.Concat(u.Replaced, u.Removed) {
		paths = append(paths, filepath.Join(u.dir, name+u.copySuffix))
	}
	return paths
}

// RemoveCopies removes those files. One that stays does no harm, so there is no error.
func (u *Update) RemoveCopies() {
	for _, path := range u.ListCopies() {
		os.Remove(path)
	}
}

// A stagedFile is complete under its temporary name, in the folder of its final one.
type stagedFile struct{ temporary, final string }

// stage writes the copies of the old files, and then the new files.
func (u *Update) stage() (all []stagedFile, _ error) {
	add := func(final string, text []byte, mode fs.FileMode, owner *syscall.Stat_t) error {
		file, err := os.CreateTemp(filepath.Dir(final), "."+filepath.Base(final))
		if err != nil {
			return err
		}
		all = append(all, stagedFile{file.Name(), final})
		if _, err = file.Write(text); err == nil && owner != nil {
			err = errors.Join(file.Chown(int(owner.Uid), int(owner.Gid)), CopyAccessRules(file, final))
		}
		return errors.Join(err, file.Chmod(mode), file.Sync(), file.Close())
	}
	for _, name := range slices.Concat(u.Replaced, u.Removed) {
		if err := add(filepath.Join(u.dir, name+u.copySuffix), u.present[name], private.Mode, nil); err != nil {
			return all, err
		}
	}
	for _, name := range u.Added {
		if err := add(filepath.Join(u.dir, name), u.Files[name], private.Mode, nil); err != nil {
			return all, err
		}
	}
	for _, name := range u.Replaced {
		// A symbolic link stays, and its target is replaced.
		final, err := filepath.EvalSymlinks(filepath.Join(u.dir, name))
		if err != nil {
			return all, err
		}
		old, err := os.Stat(final)
		if err != nil {
			return all, err
		}
		if !old.Mode().IsRegular() {
			return all, fmt.Errorf("%s leads to %s, which is not a regular file; remove the link", filepath.Join(u.dir, name), final)
		}
		mode, uid := private.RestrictAccess(name, old)
		if name == KeyFile && mode&^private.Mode != 0 {
			// A key is not for the group either, through which a daemon may have read it.
			mode &= private.Mode
			uid = os.Geteuid()
		}
		owner, _ := old.Sys().(*syscall.Stat_t)
		owner.Uid = uint32(uid)
		if err := add(final, u.Files[name], mode, owner); err != nil {
			return all, err
		}
	}
	return all, nil
}

// CopyAccessRules gives a file the ACL and the SELinux label of the one at path, which it will replace.
func CopyAccessRules(to *os.File, path string) error {
	const acl, label = "system.posix_acl_access", "security.selinux"
	// This is XATTR_SIZE_MAX.
	value := make([]byte, 64<<10)
	if n, err := unix.Getxattr(path, label, value); err == nil {
		// Where the policy or the mount forbids this, the folder's label applies.
		unix.Fsetxattr(int(to.Fd()), label, value[:n], 0)
	}
	n, err := unix.Getxattr(path, acl, value)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		// The new file may have inherited an ACL from its folder.
		unix.Fremovexattr(int(to.Fd()), acl)
		return nil
	}
	if err == nil {
		err = unix.Fsetxattr(int(to.Fd()), acl, value[:n], 0)
	}
	if err != nil {
		return fmt.Errorf("cannot keep the ACL of %s: %w", path, err)
	}
	return nil
}

// syncFolder makes a rename survive a power failure. Some file systems cannot do that, and the
// rename has happened in any case, so there is no error.
func syncFolder(path string) {
	if folder, err := os.Open(path); err == nil {
		folder.Sync()
		folder.Close()
	}
}

// A NotWrittenError is a refusal or failure that has left all files as they were.
type NotWrittenError struct{ Reason error }

func (e NotWrittenError) Error() string { return "nothing was written: " + e.Reason.Error() }
func (e NotWrittenError) Unwrap() error { return e.Reason }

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
