package setup

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestUpdateKeepsACL(t *testing.T) {
	const attribute = "system.posix_acl_access"
	// This is user::rw-, user:0:r--, group::---, mask::r--, other::---.
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x00\x00\x00\x00" +
		"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	dir := t.TempDir()
	path := filepath.Join(dir, saruFileName)
	writeFiles(t, dir, map[string]string{saruFileName: "# a"})
	must(t, unix.Setxattr(path, attribute, []byte(acl), 0))
	applyUpdate(t, dir, Files{saruFileName: []byte("# b")})
	got := make([]byte, len(acl))
	if _, err := unix.Getxattr(path, attribute, got); err != nil || string(got) != acl {
		t.Errorf("the ACL is %q: %v", got, err)
	}
}

// Every user can lock a folder that all may read.
func TestUpdateIsWrittenWhileTheFolderItselfIsLocked(t *testing.T) {
	dir := t.TempDir()
	folder, err := os.Open(dir)
	must(t, err)
	defer folder.Close()
	must(t, unix.Flock(int(folder.Fd()), unix.LOCK_EX))
	applyUpdate(t, dir, Files{saruFileName: []byte("# a")})
}

func TestFolderLockKeepsOutOtherCommandsAndLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	open := func() *os.File {
		folder, err := os.Open(dir)
		must(t, err)
		t.Cleanup(func() { folder.Close() })
		return folder
	}
	unlock, _ := TryLockFolder(open())
	if _, ok := TryLockFolder(open()); ok {
		t.Error("two commands have the lock")
	}
	if !isLockedByOther(open()) {
		t.Error("a command of release 0.5.0 gets its lock")
	}
	if info, err := os.Stat(filepath.Join(dir, lockFileName)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("other users can open the lock: %v, %v", info, err)
	}
	unlock()
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
}
