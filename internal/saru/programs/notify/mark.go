package notify

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"strings"
)

// runningMarkPath names an empty file that exists while a resource may be running. It answers in place
// of a script that is refused. Like the resource, it outlasts a restart of saru, but not a reboot.
func (g *resourceGroup) runningMarkPath(script []string) string {
	id := crc32.ChecksumIEEE([]byte(strings.Join(script, "\x00")))
	return fmt.Sprintf("%s.resource-%d-%08x", g.startSettings.ControlSocket, g.startSettings.ID, id)
}

func (g *resourceGroup) hasRunningMark(script []string) bool {
	_, err := os.Lstat(g.runningMarkPath(script))
	return err == nil
}

func (g *resourceGroup) setRunningMark(script []string, mayRun bool) {
	var err error
	if mayRun {
		err = os.WriteFile(g.runningMarkPath(script), nil, 0o600)
	} else {
		err = os.Remove(g.runningMarkPath(script))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		g.log.Warn("notify: cannot record whether a resource runs", "err", err)
	}
}
