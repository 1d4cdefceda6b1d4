package setup

import (
	"bytes"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"saru/internal/base/input"
)

// A programFile describes a program that an old configuration names.
type programFile struct {
	path         string
	isExecutable bool
	// isOpenToOthers is true if a user other than root can change or replace the file.
	isOpenToOthers bool
	isBinary       bool
	// text is empty if the file is binary or cannot be read.
	text string
}

// maxScriptSize is how much of a script is searched.
const maxScriptSize = 256 << 10

// findProgramFile looks for a program as a daemon would, which runs in the root folder.
func findProgramFile(name string) (p programFile) {
	p.path = filepath.Join("/", name)
	if !strings.Contains(name, "/") {
		p.path, _ = exec.LookPath(name)
		if p.path == "" {
			// The PATH of a user other than root may lack this folder.
			p.path = filepath.Join("/usr/sbin", name)
		}
	}
	info, err := os.Stat(p.path)
	if err != nil || !info.Mode().IsRegular() {
		return p
	}
	p.isExecutable, p.isOpenToOthers = info.Mode()&0o111 != 0, isOpenToOthers(p.path)
	f, err := os.Open(p.path)
	if err != nil {
		return p
	}
	defer f.Close()
	// What could not be read is reported as not seen.
	text, _ := io.ReadAll(io.LimitReader(f, maxScriptSize))
	p.isBinary = bytes.IndexByte(text, 0) >= 0
	if !p.isBinary {
		p.text = string(text)
	}
	return p
}

// isOpenToOthers applies the rule of enable_script_security to a file and the folders above it.
func isOpenToOthers(path string) bool {
	path, err := filepath.EvalSymlinks(path)
	for ; err == nil && path != "/"; path = filepath.Dir(path) {
		info, err := os.Stat(path)
		if err != nil {
			return false
		}
		owner := info.Sys().(*syscall.Stat_t)
		isWritable := info.Mode()&0o002 != 0 || info.Mode()&0o020 != 0 && owner.Gid != 0
		isStickyFolder := info.IsDir() && info.Mode()&fs.ModeSticky != 0
		if owner.Uid != 0 || isWritable && !isStickyFolder {
			return true
		}
	}
	return false
}

// isKeepalivedRunning reports whether keepalived's file of process ids names a live process.
func isKeepalivedRunning() bool {
	pid, err := input.ReadFile("/run/keepalived.pid", input.MaxFileSize)
	if err != nil {
		return false
	}
	name, _ := os.ReadFile(filepath.Join("/proc", string(bytes.TrimSpace(pid)), "comm"))
	return string(name) == "keepalived\n"
}
