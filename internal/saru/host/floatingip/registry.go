package floatingip

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/iproute"
	"saru/internal/kernel/nl"
	"saru/internal/kernel/sysctl"
)

// A Registry knows the entries that all shares of a process have added to the kernel. It is safe
// for concurrent use.
type Registry struct {
	mu   sync.Mutex
	file sysctl.UndoFile
	// added has the entries that are saru's, in the order of their addition. They are in the state
	// file too.
	added []iproute.Entry
	// wantedByShare has the entries of the shares that this director owns.
	wantedByShare map[int][]iproute.Entry
}

// OpenRegistry removes what an earlier saru process with the same control.socket has left in the
// kernel, and returns that too. The Registry works even after an error.
func OpenRegistry(controlSocket string) (r *Registry, removed []string, err error) {
	r = &Registry{file: stateFileOf(controlSocket), wantedByShare: map[int][]iproute.Entry{}}
	r.added, err = loadEntries(r.file)
	for _, e := range r.added {
		removed = append(removed, describe(e))
	}
	o := r.set(0, nil)
	return r, removed, errors.Join(append(o.otherErrs, err)...)
}

// RemoveUnrecorded removes what an earlier process has left although no state file lists it, as in
// a new container: all addresses with saru's mark, and the routes and rules of configured that have
// the mark. It returns the addresses. Call it before any share has an owner.
func RemoveUnrecorded(configured []iproute.Entry) (removed []string, err error) {
	addrs, err := iproute.ListAddedAddresses()
	h := new(netlink.Handle)
	for _, e := range slices.Backward(configured) {
		if _, isAddress := e.(iproute.Address); !isAddress {
			err = cmp.Or(err, e.Delete(h))
		}
	}
	for _, a := range slices.Backward(addrs) {
		err = cmp.Or(err, a.Delete(h))
		removed = append(removed, fmt.Sprintf("the address %v dev %s", a.Prefix, a.Device))
	}
	return removed, err
}

// AddedAddrs returns the addresses that saru has put on this machine's interfaces.
func (r *Registry) AddedAddrs() map[netip.Addr]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return addrsOf(r.added)
}

// AddAgain deletes and adds those of addrs that saru has put on device, and returns their number. They
// then follow the interface's other addresses, so the kernel prefers those as sources.
func (r *Registry) AddAgain(device string, addrs []netip.Addr) (count int, err error) {
	if len(addrs) == 0 {
		return 0, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return 0, fmt.Errorf("open a netlink socket: %w", err)
	}
	defer h.Close()
	// The primary address comes last, so that the kernel promotes no other virtual one in its place.
	for _, e := range slices.Backward(r.added) {
		if a, is := e.(iproute.Address); is && a.Device == device && slices.Contains(addrs, a.Prefix.Addr()) {
			if err := errors.Join(a.Delete(h), a.Add(h)); err != nil {
				return count, fmt.Errorf("move %s: %w", describe(e), err)
			}
			count++
		}
	}
	return count, nil
}

// A setResult tells what Registry.set has repaired, and what it could not add.
type setResult struct {
	// restored describes the entries that had been added before, and were missing.
	restored []string
	// addressErrs has an error for each address that is missing still.
	addressErrs, otherErrs []error
}

// set makes entries the ones that a share wants. It deletes the entries that no share wants any
// more, and adds those of this share that the kernel lacks, in the order given.
func (r *Registry) set(share int, entries []iproute.Entry) (o setResult) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.wantedByShare[share] = entries
	if len(entries)+len(r.added) == 0 {
		return o
	}
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return setResult{otherErrs: []error{fmt.Errorf("open a netlink socket: %w", err)}}
	}
	defer h.Close()
	o.otherErrs = r.deleteUnwantedLocked(h)
	missing, err := dropPresentAddresses(entries)
	if err != nil {
		o.otherErrs = append(o.otherErrs, err)
		return o
	}
	wasAdded := setOf(r.added)
	if err := r.recordLocked(missing, wasAdded); err != nil {
		o.otherErrs = append(o.otherErrs, err)
	}
	var newIPv6Addrs []netip.Addr
	for _, e := range missing {
		a, isAddress := e.(iproute.Address)
		err := e.Add(h)
		if err == nil && a.Prefix.Addr().Is6() {
			newIPv6Addrs = append(newIPv6Addrs, a.Prefix.Addr())
		}
		switch {
		case errors.Is(err, unix.EEXIST):
		case err != nil && isAddress:
			o.addressErrs = append(o.addressErrs, fmt.Errorf("cannot add %s: %w", describe(e), err))
		case err != nil:
			o.otherErrs = append(o.otherErrs, fmt.Errorf("cannot add %s: %w", describe(e), err))
		case wasAdded[describe(e)]:
			o.restored = append(o.restored, describe(e))
		}
	}
	awaitLocalRoutes(h, newIPv6Addrs)
	return o
}

// awaitLocalRoutes waits briefly until the kernel accepts packets for new IPv6 addresses. A kernel
// worker adds their routes a moment later (addrconf_dad_work in net/ipv6/addrconf.c), and a client
// that followed an announcement before then would lose its first packet.
func awaitLocalRoutes(h *netlink.Handle, addrs []netip.Addr) {
	const pollInterval, timeout = time.Millisecond, 100 * time.Millisecond
	for deadline := time.Now().Add(timeout); len(addrs) > 0 && time.Now().Before(deadline); {
		if routes, _ := h.RouteGet(addrs[0].AsSlice()); len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL {
			addrs = addrs[1:]
		} else {
			time.Sleep(pollInterval)
		}
	}
}

// deleteUnwantedLocked deletes the entries that no share wants, the newest first. Those that fail
// stay in the state file.
func (r *Registry) deleteUnwantedLocked(h *netlink.Handle) (errs []error) {
	var all []iproute.Entry
	for _, entries := range r.wantedByShare {
		all = append(all, entries...)
	}
	isWanted := setOf(all)
	var kept []iproute.Entry
	for _, e := range slices.Backward(r.added) {
		if !isWanted[describe(e)] {
			err := e.Delete(h)
			if err == nil {
				continue
			}
			errs = append(errs, fmt.Errorf("cannot remove %s: %w", describe(e), err))
		}
		kept = append(kept, e)
	}
	if len(kept) == len(r.added) {
		return errs
	}
	slices.Reverse(kept)
	r.added = kept
	if err := storeEntries(r.file, r.added); err != nil {
		errs = append(errs, fmt.Errorf("cannot write the state file: %w", err))
	}
	return errs
}

// recordLocked writes the entries that are new to the state file, before they are added.
func (r *Registry) recordLocked(entries []iproute.Entry, wasAdded map[string]bool) error {
	before := len(r.added)
	for _, e := range entries {
		if !wasAdded[describe(e)] {
			r.added = append(r.added, e)
		}
	}
	if len(r.added) == before {
		return nil
	}
	if err := storeEntries(r.file, r.added); err != nil {
		return fmt.Errorf("cannot write the state file, so a crash would leave the addresses here: %w", err)
	}
	return nil
}

// dropPresentAddresses returns entries without the addresses that their interface has already.
// So an address of the operator's never becomes saru's. Routes and rules stay: listing them is
// expensive on a router, and the kernel refuses to add one twice.
func dropPresentAddresses(entries []iproute.Entry) ([]iproute.Entry, error) {
	conn, err := nl.Dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	addrsByDevice := map[string]map[netip.Addr]nl.Addr{}
	return slices.DeleteFunc(slices.Clone(entries), func(e iproute.Entry) bool {
		a, isAddress := e.(iproute.Address)
		if isAddress && addrsByDevice[a.Device] == nil {
			addrsByDevice[a.Device] = listAddrs(conn, a.Device)
		}
		return isAddress && addrsByDevice[a.Device][a.Prefix.Addr()].IsValid()
	}), nil
}

// listAddrs returns the addresses of an interface. It ignores errors, which recur when an address
// is added.
func listAddrs(conn *nl.Conn, device string) map[netip.Addr]nl.Addr {
	has := map[netip.Addr]nl.Addr{}
	if link, err := conn.Link(device); err == nil {
		addrs, _ := conn.Addrs(link.Index)
		for _, a := range addrs {
			has[a.Addr()] = a
		}
	}
	return has
}

// describe names an entry for the operator. Entries with the same description are the same.
func describe(e iproute.Entry) string {
	switch e.(type) {
	case iproute.Address:
		return "the address " + e.String()
	case iproute.Route:
		return "the route " + e.String()
	}
	return "the rule " + e.String()
}

func setOf(entries []iproute.Entry) map[string]bool {
	set := make(map[string]bool, len(entries))
	for _, e := range entries {
		set[describe(e)] = true
	}
	return set
}
