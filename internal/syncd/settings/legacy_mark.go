package settings

import (
	"cmp"
	"os"
	"path/filepath"
)

// LegacyMarkPrefix returns the path, up to the node's name, of the file that keeps [legacy] closed.
func LegacyMarkPrefix() string {
	// systemd names the folder of StateDirectory in this variable.
	return filepath.Join(cmp.Or(os.Getenv("STATE_DIRECTORY"), "/var/lib/saru"), "legacy-closed-")
}
