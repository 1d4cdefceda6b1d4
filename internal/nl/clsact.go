package nl

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// This file attaches saru's BPF programs to an interface's ingress, as filters of the
// clsact qdisc. The filters outlive the process.
//
// What must hold:
//
//   - Other programs' filters stay as they are.
//   - The qdisc is removed with the last filter if saru added it, even in an earlier
//     run. The filters' names record that.

// A filter is named "saru-fence", or "saru-fence-hook" if saru added the qdisc.
const (
	namePrefix = "saru-"
	hookSuffix = "-hook"
)

// An IngressKind is a program of which each share can have one on an interface.
type IngressKind struct {
	// Name is a part of the filter's name, such as "fence".
	Name string
	// Priority is the filter's priority for share 0. Lower priorities run first.
	Priority uint16
}

// An IngressFilter is the place of one share's program on one interface.
type IngressFilter struct {
	handle   *netlink.Handle
	link     netlink.Link
	name     string
	priority uint16
	// filterHandle identifies the filter within its priority, which other filters may
	// share. With 0 the kernel chooses a handle.
	filterHandle uint32
	ownsQdisc    bool
}

// On returns the place of a share's program. The filter uses h, and does not close it.
func (k IngressKind) On(h *netlink.Handle, link netlink.Link, share int) *IngressFilter {
	return &IngressFilter{handle: h, link: link, name: namePrefix + k.Name, priority: k.Priority + uint16(share)}
}

// Attach puts the program with descriptor fd in place, and replaces an earlier one.
func (f *IngressFilter) Attach(fd int) error {
	if _, err := f.Program(); err != nil { // This call also sets ownsQdisc.
		return err
	}
	switch err := f.handle.QdiscAdd(f.qdisc()); {
	case err == nil:
		f.ownsQdisc = true
	case !errors.Is(err, unix.EEXIST):
		return fmt.Errorf("traffic control on %s: %w; the kernel needs CONFIG_NET_SCH_INGRESS", f.device(), err)
	}
	if err := f.handle.FilterReplace(f.filter(fd)); err != nil {
		return fmt.Errorf("filter on %s: %w; the kernel needs CONFIG_NET_CLS_BPF, and priority %d must be free", f.device(), err, f.priority)
	}
	return nil
}

// Program returns the kernel's ID of the attached program, or 0 if there is none.
func (f *IngressFilter) Program() (id int, err error) {
	all, err := f.list(netlink.HANDLE_MIN_INGRESS)
	f.filterHandle = 0
	for _, other := range all {
		if bpf, ok := other.(*netlink.BpfFilter); ok && strings.HasPrefix(bpf.Name, namePrefix) {
			f.ownsQdisc = f.ownsQdisc || strings.HasSuffix(bpf.Name, hookSuffix)
			if bpf.Priority == f.priority {
				id, f.filterHandle = bpf.Id, bpf.Handle
			}
		}
	}
	return id, err
}

// Preceded reports whether another tool's filter runs before this one.
func (f *IngressFilter) Preceded() (bool, error) {
	all, err := f.list(netlink.HANDLE_MIN_INGRESS)
	return slices.ContainsFunc(all, func(other netlink.Filter) bool {
		bpf, ok := other.(*netlink.BpfFilter)
		return other.Attrs().Priority <= f.priority && !(ok && strings.HasPrefix(bpf.Name, namePrefix))
	}), err
}

// Detach removes the program if it is there, and the qdisc if it is ours and unused.
func (f *IngressFilter) Detach() error {
	id, err := f.Program()
	if err != nil {
		return err
	}
	if id != 0 {
		if err := f.handle.FilterDel(f.filter(0)); err != nil && !isGoneError(err) {
			return fmt.Errorf("remove the filter from %s: %w", f.device(), err)
		}
	}
	if !f.ownsQdisc {
		return nil
	}
	for _, parent := range []uint32{netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS} {
		if others, err := f.list(parent); err != nil || len(others) > 0 {
			return err
		}
	}
	if err := f.handle.QdiscDel(f.qdisc()); err != nil && !isGoneError(err) {
		return fmt.Errorf("remove traffic control from %s: %w", f.device(), err)
	}
	return nil
}

// Tidy removes the programs of this kind that no share needs, from all interfaces, and
// returns where they were.
func (k IngressKind) Tidy(needed func(device string, share int) bool) (removed []string, err error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	defer h.Close()
	links, err := ListConsistently(h.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	var errs []error
	for _, link := range links {
		all, err := k.On(h, link, 0).list(netlink.HANDLE_MIN_INGRESS)
		errs = append(errs, err)
		for _, f := range slices.DeleteFunc(all, k.isForeign) {
			device, share := link.Attrs().Name, int(f.Attrs().Priority-k.Priority)
			if needed(device, share) {
				continue
			}
			if err := k.On(h, link, share).Detach(); err != nil {
				errs = append(errs, err)
				continue
			}
			removed = append(removed, fmt.Sprintf("the %s of share %d on %s", k.Name, share, device))
		}
	}
	return removed, errors.Join(errs...)
}

func (k IngressKind) isForeign(f netlink.Filter) bool {
	bpf, ok := f.(*netlink.BpfFilter)
	return !ok || strings.TrimSuffix(bpf.Name, hookSuffix) != namePrefix+k.Name
}

func (f *IngressFilter) device() string { return f.link.Attrs().Name }

func (f *IngressFilter) qdisc() netlink.Qdisc {
	return &netlink.GenericQdisc{
		QdiscAttrs: netlink.QdiscAttrs{LinkIndex: f.link.Attrs().Index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT},
		QdiscType:  "clsact",
	}
}

func (f *IngressFilter) filter(fd int) *netlink.BpfFilter {
	name := f.name
	if f.ownsQdisc {
		name += hookSuffix
	}
	return &netlink.BpfFilter{
		FilterAttrs: netlink.FilterAttrs{
			LinkIndex: f.link.Attrs().Index, Parent: netlink.HANDLE_MIN_INGRESS, Handle: f.filterHandle, Protocol: unix.ETH_P_ALL, Priority: f.priority,
		},
		Fd: fd, Name: name, DirectAction: true,
	}
}

func (f *IngressFilter) list(parent uint32) ([]netlink.Filter, error) {
	all, err := ListConsistently(func() ([]netlink.Filter, error) { return f.handle.FilterList(f.link, parent) })
	if err != nil && !isGoneError(err) {
		return nil, fmt.Errorf("list the filters of %s: %w", f.device(), err)
	}
	return all, nil
}

// isGoneError reports whether err says that the filter, the qdisc or the interface is gone.
func isGoneError(err error) bool {
	return errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENODEV)
}
