package loader

import (
	"context"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"saru/health"
	"saru/internal/checkd/loader/keepalived"
	"saru/internal/checkd/settings"
	"saru/internal/daemon/program"
)

// A Host has the users and the programs of a machine. The zero Host stands for an unknown one.
type Host struct {
	keepalived.Host
	// CheckOwnership returns the error with which a daemon would refuse to run a command, or nil.
	CheckOwnership func(words []string, user string) error
}

// OSHost returns this machine.
func OSHost() Host {
	return Host{
		RequireUser: func(name string) error {
			_, err := program.LookupCredential(name)
			return err
		},
		InspectScript: inspectScript,
		CheckOwnership: func(words []string, user string) error {
			return program.Command{Args: words, User: user}.CheckOwnership(context.Background())
		},
	}
}

// maxWaitForFile is how long a load waits for the disk that has a program.
const maxWaitForFile = 2 * time.Second

// limitWaiting returns a Host that finds nothing wrong with any file once a disk has stalled. A hung
// mount then cannot block a start or a reload, and each run of a program tests its files anyway.
func (h Host) limitWaiting() Host {
	hasStalled := false
	if inspect := h.InspectScript; inspect != nil {
		h.InspectScript = func(name, user string) keepalived.ScriptAccess {
			return callUnlessStalled(&hasStalled, func() keepalived.ScriptAccess { return inspect(name, user) })
		}
	}
	if check := h.CheckOwnership; check != nil {
		h.CheckOwnership = func(words []string, user string) error {
			return callUnlessStalled(&hasStalled, func() error { return check(words, user) })
		}
	}
	return h
}

func callUnlessStalled[T any](hasStalled *bool, f func() T) (result T) {
	if *hasStalled {
		return result
	}
	done := make(chan T, 1)
	go func() { done <- f() }()
	select {
	case result = <-done:
	case <-time.After(maxWaitForFile):
		*hasStalled = true
	}
	return result
}

// RemarkOnRefusal adds a task if a daemon would not run a command as root.
func (h Host) RemarkOnRefusal(report *settings.Report, at settings.FileLine, words []string, user string) {
	if h.CheckOwnership == nil || len(words) == 0 {
		return
	}
	if err := h.CheckOwnership(words, user); err != nil {
		report.Taskf(at, "%s is %v", program.NameForLog(words[0]), err)
	}
}

// RemarkOnRefusedPrograms does so for each distinct command and user of a file's checks and alerts.
func (h Host) RemarkOnRefusedPrograms(report *settings.Report, f *settings.File) {
	isTested := map[[2]string]bool{}
	remark := func(at settings.FileLine, line, user string) {
		if isTested[[2]string{line, user}] {
			return
		}
		isTested[[2]string{line, user}] = true
		// The validation reports a line that cannot be split.
		words, _ := health.SplitCommand(line)
		h.RemarkOnRefusal(report, at, words, user)
	}
	for _, check := range f.Checks {
		if p := check.Program; p != nil {
			remark(check.Start, p.Run, p.User)
		}
	}
	for _, alert := range listAlerts(f) {
		remark(alert.Start, alert.Command, alert.User)
	}
}

// inspectScript applies is_executable and check_security of keepalived's lib/notify.c to the file
// and to the folders above it.
func inspectScript(name, user string) (a keepalived.ScriptAccess) {
	// keepalived runs in the root folder.
	path := filepath.Join("/", name)
	if !strings.Contains(name, "/") {
		path, _ = exec.LookPath(name)
	}
	// The caller has looked the user up.
	who, _ := program.LookupCredential(user)
	isUnprivileged := who != nil && who.Uid != 0
	a.HasFurtherGroups = isUnprivileged && slices.ContainsFunc(who.Groups, func(gid uint32) bool { return gid != who.Gid })
	path, err := filepath.EvalSymlinks(path)
	for ; err == nil && filepath.IsAbs(path) && path != "/"; path = filepath.Dir(path) {
		info, err := os.Stat(path)
		if err != nil {
			break
		}
		owner := info.Sys().(*syscall.Stat_t)
		isWritable := info.Mode()&0o002 != 0 || info.Mode()&0o020 != 0 && owner.Gid != 0
		isStickyFolder := info.IsDir() && info.Mode()&fs.ModeSticky != 0
		if owner.Uid != 0 || isWritable && !isStickyFolder {
			a.IsOpenToOthers = true
		}
		if isUnprivileged && info.Mode()&0o111 != 0 && !mayExecute(who, info) {
			a.IsClosedToUser = true
		}
	}
	return a
}

// mayExecute goes by the mode.
//
// BUG(convert): A folder that admits the user only by an ACL counts as closed, so its scripts are left out, with a task.
func mayExecute(who *syscall.Credential, info fs.FileInfo) bool {
	switch owner := info.Sys().(*syscall.Stat_t); {
	case who.Uid == owner.Uid:
		return info.Mode()&0o100 != 0
	case who.Gid == owner.Gid, slices.Contains(who.Groups, owner.Gid):
		return info.Mode()&0o010 != 0
	}
	return info.Mode()&0o001 != 0
}
