package program

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"saru/internal/base/input"
)

// RefusalRemedy is what the operator can do about a RefusedError.
const RefusalRemedy = "use 'chown root' and 'chmod go-w', move the program, or set user"

// A RefusedError says that a program was not run as root, because another user can replace it. It says
// nothing about what the program would have found.
type RefusedError struct {
	// Path is the file, link or folder that is open to others. It exists, so it is no mistyped secret.
	Path string
	// Who can change it, as in "user 1000" or "every user".
	Who string
}

// Cause returns the text of the error without its remedy.
func (e *RefusedError) Cause() string {
	return fmt.Sprintf("not run as root, because %s can change %s", e.Who, e.Path)
}

func (e *RefusedError) Error() string { return e.Cause() + "; " + RefusalRemedy }

// IsRefused reports whether err is a RefusedError, or wraps one.
func IsRefused(err error) bool { return errors.As(err, new(*RefusedError)) }

// maxSymlinks is the kernel's MAXSYMLINKS.
const maxSymlinks = 40

// checkPath returns a RefusedError unless only root decides what an absolute path leads to. It resolves
// the path as the kernel does, from the top. What has passed cannot be changed by others, so the
// answer still holds when the program starts. A path that cannot be resolved passes: its start fails.
func checkPath(path string) error {
	top, err := os.Lstat("/")
	if err != nil {
		return nil
	}
	// In a user namespace the host's root has another number. Whoever owns "/" has all rights anyway.
	systemOwner := top.Sys().(*syscall.Stat_t)
	dir := "/"
	rest := strings.Split(path, "/")
	for links := 0; len(rest) > 0 && links <= maxSymlinks; {
		next := filepath.Join(dir, rest[0])
		rest = rest[1:]
		info, err := os.Lstat(next)
		if err != nil {
			return checkNobodyCanCreateIn(dir, systemOwner)
		}
		if uid := info.Sys().(*syscall.Stat_t).Uid; uid != 0 && uid != systemOwner.Uid {
			return &RefusedError{next, fmt.Sprint("user ", uid)}
		}
		if info.Mode()&fs.ModeSymlink != 0 {
			// A link that cannot be read cannot be followed either.
			target, _ := os.Readlink(next)
			if filepath.IsAbs(target) {
				dir = "/"
			}
			rest = append(strings.Split(target, "/"), rest...)
			links++
			continue
		}
		// In a sticky folder such as /tmp, nobody else can replace what root owns.
		isStickyDir := info.IsDir() && info.Mode()&fs.ModeSticky != 0
		isDevice := info.Mode()&fs.ModeDevice != 0
		if who := findOtherWriters(next, info, systemOwner); who != "" && !isStickyDir && !isDevice {
			return &RefusedError{next, who}
		}
		dir = next
	}
	return nil
}

// checkNobodyCanCreateIn is for a missing file, which another user could put into a sticky folder
// between the check and the start.
func checkNobodyCanCreateIn(dir string, systemOwner *syscall.Stat_t) error {
	info, err := os.Lstat(dir)
	// The root folder of a system in memory is sticky by default, and each missing path ends there.
	if err != nil || dir == "/" {
		return nil
	}
	if who := findOtherWriters(dir, info, systemOwner); who != "" {
		return &RefusedError{dir, who}
	}
	return nil
}

// findOtherWriters says who besides its owner may write a file, or returns "". Root's own group
// counts as root, as for keepalived's enable_script_security.
func findOtherWriters(path string, info fs.FileInfo, systemOwner *syscall.Stat_t) string {
	gid := info.Sys().(*syscall.Stat_t).Gid
	switch {
	case info.Mode()&0o002 != 0:
		return "every user"
	case info.Mode()&0o020 == 0:
		return ""
	// With an access control list, the group's bits are the most that any of its entries may do.
	case hasACL(path):
		return "the users of its ACL"
	case gid == 0, gid == systemOwner.Gid, isEmptyStaffGroup(gid):
		return ""
	}
	return fmt.Sprint("group ", gid)
}

func hasACL(path string) bool {
	size, err := unix.Lgetxattr(path, "system.posix_acl_access", nil)
	return err == nil && size > 0
}

// isEmptyStaffGroup recognizes the group that may write /usr/local on a Debian that was first installed
// long ago. Other groups without members are given to services and set-group-ID programs.
func isEmptyStaffGroup(gid uint32) bool {
	groups, groupsErr := input.ReadFile("/etc/group", input.MaxFileSize)
	users, usersErr := input.ReadFile("/etc/passwd", input.MaxFileSize)
	return groupsErr == nil && usersErr == nil && isEmptyStaffGroupIn(string(groups), string(users), gid)
}

func isEmptyStaffGroupIn(groups, users string, gid uint32) bool {
	id := strconv.FormatUint(uint64(gid), 10)
	if !strings.Contains("\n"+groups, "\nstaff:x:"+id+":\n") {
		return false
	}
	for line := range strings.Lines(users) {
		// The fourth field is the user's primary group.
		if fields := strings.Split(line, ":"); len(fields) > 3 && fields[3] == id {
			return false
		}
	}
	return true
}
