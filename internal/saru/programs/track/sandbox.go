package track

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const dropInRemedy = "install the drop-in saru-notify.conf in /etc/systemd/system/saru.service.d, and restart saru"

// A sandbox describes the limits that saru.service puts on saru and its programs.
type sandbox struct {
	isActive bool
	// hiddenDirs lists the directories in which saru does not see the machine's files.
	hiddenDirs []string
}

func detectSandbox() sandbox {
	if os.Getenv("INVOCATION_ID") == "" {
		return sandbox{}
	}
	// Without these two, saru only gives less advice.
	noNewPrivileges, _ := unix.PrctlRetInt(unix.PR_GET_NO_NEW_PRIVS, 0, 0, 0, 0)
	mounts, _ := os.ReadFile("/proc/self/mountinfo")
	hidden := listHiddenDirs(string(mounts))
	return sandbox{isActive: noNewPrivileges == 1 || len(hidden) > 0, hiddenDirs: hidden}
}

// listHiddenDirs finds the mounts of PrivateTmp and ProtectHome in the text of
// /proc/self/mountinfo. The fourth field of a line is the mount's source, and the fifth its place.
func listHiddenDirs(mounts string) (dirs []string) {
	for line := range strings.Lines(mounts) {
		if f := strings.Fields(line); len(f) > 4 && (strings.Contains(f[3], "/systemd-private-") || strings.HasSuffix(f[3], "/inaccessible/dir")) {
			dirs = append(dirs, f[4])
		}
	}
	return dirs
}

// obstacleFor returns an obstacle if the sandbox hides path. It names only the directory, because
// path may be a command's argument.
func (s sandbox) obstacleFor(path string) obstacle {
	i := slices.IndexFunc(s.hiddenDirs, func(dir string) bool { return strings.HasPrefix(filepath.Clean(path), dir+"/") })
	if i < 0 {
		return obstacle{}
	}
	return obstacle{"cannot see the files in " + s.hiddenDirs[i] + ", which saru.service hides", "move the file, or " + dropInRemedy}
}
