package program

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/user"
	"strconv"
	"strings"
	"syscall"

	"saru/internal/base/input"
)

// LookupCredential looks up "user" or "user:group", each a name or a number. It returns nil
// for "" and for the process's own user and group: these need no CAP_SETUID.
func LookupCredential(name string) (*syscall.Credential, error) {
	if name == "" {
		return nil, nil
	}
	// Package user would read them without a limit.
	if err := cmp.Or(input.CheckFile("/etc/passwd", input.MaxFileSize), input.CheckFile("/etc/group", input.MaxFileSize)); err != nil {
		return nil, err
	}
	name, group, _ := strings.Cut(name, ":")
	u, err := user.Lookup(name)
	if err != nil {
		if u, err = user.LookupId(name); err != nil {
			return nil, fmt.Errorf("user %q is not in /etc/passwd", name)
		}
	}
	if group != "" {
		g, err := user.LookupGroup(group)
		if err != nil {
			if g, err = user.LookupGroupId(group); err != nil {
				return nil, fmt.Errorf("group %q is not in /etc/group", group)
			}
		}
		u.Gid = g.Gid
	}
	if u.Uid == strconv.Itoa(os.Geteuid()) && u.Gid == strconv.Itoa(os.Getegid()) {
		return nil, nil
	}
	groups, err := u.GroupIds()
	var ids []uint32
	for _, text := range append([]string{u.Uid, u.Gid}, groups...) {
		id, parseErr := strconv.ParseUint(text, 10, 32)
		ids, err = append(ids, uint32(id)), errors.Join(err, parseErr)
	}
	if err != nil {
		return nil, fmt.Errorf("user %q: %w", name, err)
	}
	return &syscall.Credential{Uid: ids[0], Gid: ids[1], Groups: ids[2:]}, nil
}
