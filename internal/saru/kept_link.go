package saru

import (
	"fmt"

	"saru/internal/desired"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
	"saru/partition/lan"
)

// A link is an interface of the share, as a desired.Object. saru cannot repair a cable.
// It can follow an interface that was recreated, by a restart of the network or a
// driver's reload. Sockets, memberships and hooks are lost then, so the share restarts
// as soon as the addresses are back. It also restarts when the MAC changes, since
// frames and rules contain it.
type link struct {
	device string
	lan    *lan.LAN
	reread func() (*settings.Share, error)
	again  chan<- error // buffered; an error here ends the daemon
}

func (l *link) String() string { return "interface " + l.device }

// Wanted implements desired.Object.
func (l *link) Wanted() desired.State { return desired.State{l.String(): lan.LinkUp} }

// Found implements desired.Object.
func (l *link) Found() (desired.State, error) {
	is, err := l.lan.Link()
	return desired.State{l.String(): is}, err
}

// Restore implements desired.Object.
func (l *link) Restore() error {
	if is, err := l.lan.Link(); err != nil || is != lan.LinkReplaced && is != lan.LinkNewMAC {
		return err
	}
	if _, err := l.reread(); err != nil {
		return fmt.Errorf("cannot restart the share on it yet: %w", err)
	}
	select {
	case l.again <- transport.ErrRecreated:
	default: // a restart is pending
	}
	return nil
}
