package host

import (
	"errors"

	"saru/internal/desired"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/settings"
)

// NonlocalBind is the desired.Object of share.nonlocal_bind: the sysctls with which a standby's
// server can bind to a virtual IP that only the owner has. It is not safe for concurrent use.
type NonlocalBind struct {
	sysctl.Claims
	wanted desired.State
}

// Claim sets the sysctls that a share asks for. Those of earlier calls stay until Release.
func (n *NonlocalBind) Claim(s *settings.Share) error {
	if !s.File.Share.NonlocalBind {
		return nil
	}
	if n.wanted == nil {
		n.wanted = desired.State{}
	}
	for _, vip := range s.VIPs {
		n.wanted[sysctl.NonlocalBindKey(vip.Addr())] = "1"
	}
	return n.Restore()
}

func (*NonlocalBind) String() string { return "the sysctls of share.nonlocal_bind" }

// Wanted implements desired.Object.
func (n *NonlocalBind) Wanted() desired.State { return n.wanted }

// Found implements desired.Object.
func (n *NonlocalBind) Found() (desired.State, error) { return sysctl.ReadAll(n.wanted) }

// Restore implements desired.Object.
func (n *NonlocalBind) Restore() (err error) {
	for key, value := range n.wanted {
		err = errors.Join(err, n.Set(key, value))
	}
	return err
}
