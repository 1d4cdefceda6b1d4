package repair

import (
	"errors"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/desired"
	"saru/internal/saru/settings"
	"saru/partition/lan"
)

// A WatchedCarrier is an interface of the share that has no LAN, as a desired.Object. No
// socket is bound to that interface, so the share need not restart when it is recreated.
type WatchedCarrier struct {
	Device       string
	LoadSettings func() *settings.Share
}

func (w WatchedCarrier) String() string { return "interface " + w.Device }

// AreChangesReported implements desired.ReportedObject.
func (w WatchedCarrier) AreChangesReported() bool { return true }

func (w WatchedCarrier) Wanted() desired.State { return desired.State{w.String(): lan.LinkUp} }

func (w WatchedCarrier) Found() (desired.State, error) {
	if !slices.Contains(w.LoadSettings().AllInterfaces(), w.Device) {
		// A reload has taken its last address.
		return w.Wanted(), nil
	}
	state := lan.LinkUp
	switch link, err := netlink.LinkByName(w.Device); {
	case errors.As(err, &netlink.LinkNotFoundError{}):
		state = "gone"
	case err != nil:
		return nil, err
	case link.Attrs().RawFlags&unix.IFF_UP == 0:
		state = "down"
	case link.Attrs().RawFlags&unix.IFF_RUNNING == 0:
		state = "without a carrier"
	}
	return desired.State{w.String(): state}, nil
}

func (w WatchedCarrier) Restore() error { return nil }
