package inherit

import (
	"cmp"
	"slices"

	"saru/internal/config"
)

// SysctlClaimsDir returns the folder of the sysctl.Claims of the saru with that control socket.
func SysctlClaimsDir(saruSocket string) string { return saruSocket + ".sysctls" }

// FindFullNAT reports whether a share has full_nat, whatever control.expect says. It also returns
// saru's SysctlClaimsDir.
func (f *File) FindFullNAT() (claimsDir string, isFound bool) {
	type share struct {
		FullNAT bool `toml:"full_nat"`
	}
	var one struct{ Share share }
	var several struct{ Share []share }
	if config.HasArray(f.text, "share") {
		isFound = config.Peek(f.text, &several) && slices.Contains(several.Share, share{FullNAT: true})
	} else {
		isFound = config.Peek(f.text, &one) && one.Share.FullNAT
	}
	var keys saruKeys
	if !isFound || !config.Peek(f.text, &keys) {
		return "", false
	}
	return SysctlClaimsDir(cmp.Or(keys.Control.Socket, defaultSaruSocket)), true
}
