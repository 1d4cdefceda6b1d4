package inherit

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/config"
)

// SysctlClaimsDir returns the folder of the sysctl.Claims of the saru with that control socket.
func SysctlClaimsDir(saruSocket string) string { return saruSocket + ".sysctls" }

// FullNAT has share.addresses of each share with full_nat.
type FullNAT [][]string

// ListFullNATShares returns the shares with full_nat, whatever control.expect says.
func (f *File) ListFullNATShares() (all FullNAT) {
	type share struct {
		FullNAT   bool `toml:"full_nat"`
		Addresses []string
	}
	var one struct{ Share share }
	var several struct{ Share []share }
	if config.HasArray(f.text, "share") {
		config.Peek(f.text, &several)
	} else if config.Peek(f.text, &one) {
		several.Share = []share{one.Share}
	}
	for _, s := range several.Share {
		if s.FullNAT {
			all = append(all, s.Addresses)
		}
	}
	return all
}

// FindSource returns the address from which the real servers get the clients of vip. That is the
// share's first of the family. The result is invalid without full NAT, and if the source depends on
// the interface, which only saru can resolve.
func (shares FullNAT) FindSource(vip netip.Addr) netip.Addr {
	for _, entries := range shares {
		var addrs []netip.Addr
		dependsOnInterface := false
		for _, entry := range entries {
			text, _, _ := strings.Cut(strings.TrimSpace(entry), " ")
			if p, err := netip.ParsePrefix(text); err == nil && (p.IsSingleIP() || p != p.Masked()) {
				text = p.Addr().String()
			}
			if a, err := netip.ParseAddr(text); err == nil && a.IsGlobalUnicast() && a.Is4() == vip.Is4() {
				addrs = append(addrs, a)
				dependsOnInterface = dependsOnInterface || slices.Contains(strings.Fields(entry), "dev")
			}
		}
		if slices.Contains(addrs, vip) && !dependsOnInterface {
			return addrs[0]
		}
	}
	return netip.Addr{}
}

// FindFullNAT reports whether a share has full_nat. It also returns saru's SysctlClaimsDir.
func (f *File) FindFullNAT() (claimsDir string, isFound bool) {
	var keys saruKeys
	if len(f.ListFullNATShares()) == 0 || !config.Peek(f.text, &keys) {
		return "", false
	}
	return SysctlClaimsDir(cmp.Or(keys.Control.Socket, defaultSaruSocket)), true
}
