package director

import (
	"errors"
	"fmt"
	"net"

	"saru/internal/config"
	"saru/internal/desired"
	"saru/partition/lan"
)

// errMadeAgain ends a share's daemon, for live to start another one.
var errMadeAgain = errors.New("the interface was deleted and made again, or has a new MAC")

// A link is an interface of the share, as a desired.Thing. saru cannot repair a cable.
// It can follow an interface that was recreated, by a restart of the network or a
// driver's reload. Sockets, memberships and hooks are lost then, so the share restarts
// as soon as the addresses are back. It also restarts when the MAC changes, since
// frames and rules contain it.
type link struct {
	device string
	lan    *lan.LAN
	reread func() (*Settings, error)
	again  chan<- error // has room for what ends the daemon
}

func (l *link) String() string { return "interface " + l.device }

// Wanted implements desired.Thing.
func (l *link) Wanted() desired.State { return desired.State{l.String(): lan.LinkUp} }

// Found implements desired.Thing.
func (l *link) Found() (desired.State, error) {
	is, err := l.lan.Link()
	return desired.State{l.String(): is}, err
}

// Restore implements desired.Thing.
func (l *link) Restore() error {
	if is, err := l.lan.Link(); err != nil || is != lan.LinkReplaced && is != lan.LinkNewMAC {
		return err
	}
	if _, err := l.reread(); err != nil {
		return fmt.Errorf("saru cannot start again on it yet: %w", err)
	}
	select {
	case l.again <- errMadeAgain:
	default: // it has been told
	}
	return nil
}

// lanInterface returns the interface of a LAN that key names.
func lanInterface(key, name string) (*net.Interface, error) {
	ifi, err := config.Interface(key, name)
	if err != nil {
		return nil, err
	}
	return ifi, usable(key, ifi, false)
}

// usable refuses an interface that would not receive the share's frames.
func usable(key string, ifi *net.Interface, sharedMAC bool) error {
	if ifi.Index == 0 {
		return nil // it is not there yet
	}
	why, err := lan.Unusable(ifi, sharedMAC)
	if why != "" {
		return config.Bad("%s = %q: %s", key, ifi.Name, why)
	}
	return err
}
