package forward

import (
	"errors"
	"fmt"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/listing"
)

// Tidy removes the unneeded Fences that a crash left on any interface, and describes
// them. needed reports whether a share needs its Fence on an interface. Call Tidy when
// all Fences are open.
func Tidy(needed func(device string, share int) bool) (removed []string, err error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("forward: open a netlink socket: %w", err)
	}
	defer h.Close()
	links, err := listing.Whole(h.LinkList)
	if err != nil {
		return nil, fmt.Errorf("forward: list interfaces: %w", err)
	}
	var errs []error
	for _, link := range links {
		device := link.Attrs().Name
		on := Fence{handle: h, device: device, index: link.Attrs().Index}
		filters, err := on.filters(netlink.HANDLE_MIN_INGRESS)
		errs = append(errs, err)
		for _, f := range filters {
			bpf, is := f.(*netlink.BpfFilter)
			if !is || !strings.HasPrefix(bpf.Name, filterName) || needed(device, int(bpf.Priority)-firstPriority) {
				continue
			}
			left := on
			left.share, left.ours = int(bpf.Priority)-firstPriority, bpf.Name == filterHookName
			if err := left.remove(); err != nil {
				errs = append(errs, err)
				continue
			}
			removed = append(removed, fmt.Sprintf("the fence of share %d on %s", left.share, device))
		}
	}
	return removed, errors.Join(errs...)
}
