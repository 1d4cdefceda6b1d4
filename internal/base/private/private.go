// Package private keeps files that can hold a secret from other users. It never looks at a file's
// content, because a secret has no certain mark. A file's group and ACL are the operator's choice, and stay.
package private

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Mode is that of a new file.
const Mode fs.FileMode = 0o600

const othersBits fs.FileMode = 0o007

// checkdFile belongs to the only daemon whose unit may read another user's private file.
const checkdFile = "checkd.toml"

// RestrictAccess returns the mode and the owner with which a configuration file is hidden from other
// users. name is the daemon's name for the file. Root takes over a file that its daemon could read
// only because all could.
func RestrictAccess(name string, info fs.FileInfo) (mode fs.FileMode, uid int) {
	mode, uid = info.Mode().Perm(), int(info.Sys().(*syscall.Stat_t).Uid)
	if mode&othersBits != 0 && name != checkdFile && os.Geteuid() == 0 {
		uid = 0
	}
	return mode &^ othersBits, uid
}

// RestrictFile applies RestrictAccess to the file at path, or to the target of that link.
func RestrictFile(path string) error {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return err
	}
	mode, uid := RestrictAccess(filepath.Base(path), info)
	if mode == info.Mode().Perm() {
		return nil
	}
	// The owner comes first, so that a failure does not lock the daemon out.
	if uid != int(info.Sys().(*syscall.Stat_t).Uid) {
		if err := os.Chown(path, uid, -1); err != nil {
			return err
		}
	}
	return os.Chmod(path, mode)
}

// RestrictConfigFiles applies RestrictFile to a daemon's file, to the other daemons' files beside it,
// and to their copies, such as saru.toml.old. It leaves links alone, and the files of other programs,
// such as keepalived.conf. The script saru-target does the same for daemons that see /etc read-only.
func RestrictConfigFiles(configPath string) error {
	if filepath.Ext(configPath) != ".toml" {
		return nil
	}
	dir, own := filepath.Split(configPath)
	names := []string{own, "saru.toml", "syncd.toml", checkdFile}
	// The daemon reports a folder that is missing when it reads its file.
	entries, _ := os.ReadDir(filepath.Clean(dir))
	var errs []error
	for _, entry := range entries {
		isCopyOf := func(name string) bool { return strings.HasPrefix(entry.Name(), name) }
		if entry.Type().IsRegular() && slices.ContainsFunc(names, isCopyOf) {
			errs = append(errs, RestrictFile(filepath.Join(dir, entry.Name())))
		}
	}
	return errors.Join(errs...)
}

// RestrictOutput gives w the Mode of a new file, if it is an empty file, as the shell makes for ">".
// A file that cannot be changed is the operator's choice too, so there is no error.
func RestrictOutput(w io.Writer) {
	file, isFile := w.(*os.File)
	if !isFile {
		return
	}
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() && info.Size() == 0 {
		_ = file.Chmod(info.Mode().Perm() & Mode)
	}
}
