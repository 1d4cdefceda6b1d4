package preflight

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/kernel/nl"
	"saru/internal/saru/settings"
)

// requireNotHiddenByVRF returns an error if a VRF keeps the interface's packets from the addresses
// that the share puts on lo.
func (l *lanAddresses) requireNotHiddenByVRF(s *settings.Share) error {
	onLo, remedy := l.vips, `set share.mode = "single" and share.local = "owner"`
	switch {
	case l.configKey != "share.addresses":
		remedy = "take the interface out of the VRF"
	case s.OwnerNetwork != nil:
		onLo, remedy = slices.DeleteFunc(slices.Clone(onLo), netip.Prefix.IsSingleIP), "list single addresses instead of networks"
	}
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open a netlink socket: %w", err)
	}
	defer h.Close()
	link, err := h.LinkByName(l.device)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil // The share waits for the interface.
	}
	if err != nil {
		return fmt.Errorf("interface %s: %w", l.device, err)
	}
	name, err := nl.FindHidingVRF(h, link, onLo)
	if name != "" {
		return config.Invalidf("%s: %s is in the VRF %s, whose packets do not reach the addresses on lo; %s, or put the rule for the table local first",
			l.configKey, l.device, name, remedy)
	}
	return err
}
