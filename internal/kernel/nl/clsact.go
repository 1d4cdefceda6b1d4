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
	filterNamePrefix   = "saru-"
	ownQdiscNameSuffix = "-hook"
)

// An IngressFilterKind is one kind of saru's BPF programs for an interface's ingress. Each
// share can attach one program of each kind to an interface.
type IngressFilterKind struct {
	// Name is a part of the filter's name, such as "fence".
	Name string
	// Priority is the filter's priority for share 0. Lower priorities run first.
	Priority uint16
	// AtEgress makes the program see the outgoing frames instead.
	AtEgress bool
}

// An IngressFilter is the tc filter that runs one share's BPF program on one interface's
// ingress. It need not be attached yet.
type IngressFilter struct {
	netlinkHandle *netlink.Handle
	link          netlink.Link
	name          string
	priority      uint16
	parent        uint32
	// filterHandle identifies the filter within its priority, which other filters may
	// share. With 0 the kernel chooses a handle.
	filterHandle uint32
	ownsQdisc    bool
}

// FilterOn returns the filter of this kind for a share on link, without attaching it. The
// filter uses h, and does not close it.
func (k IngressFilterKind) FilterOn(h *netlink.Handle, link netlink.Link, share int) *IngressFilter {
	return &IngressFilter{netlinkHandle: h, link: link, name: filterNamePrefix + k.Name, priority: k.Priority + uint16(share), parent: k.parent()}
}

func (k IngressFilterKind) parent() uint32 {
	if k.AtEgress {
		return netlink.HANDLE_MIN_EGRESS
	}
	return netlink.HANDLE_MIN_INGRESS
}

// Attach puts the program with descriptor fd in place, and replaces an earlier one.
func (f *IngressFilter) Attach(fd int) error {
	if _, err := f.AttachedProgramID(); err != nil { // This call also sets ownsQdisc.
		return err
	}
	switch err := f.netlinkHandle.QdiscAdd(f.newClsactQdisc()); {
	case err == nil:
		f.ownsQdisc = true
	case !errors.Is(err, unix.EEXIST):
		return fmt.Errorf("traffic control on %s: %w; the kernel needs CONFIG_NET_SCH_INGRESS", f.deviceName(), err)
	}
	if err := f.inspectQdisc(); err != nil {
		return err
	}
	if err := f.netlinkHandle.FilterReplace(f.newBPFFilter(fd)); err != nil {
		return fmt.Errorf("filter on %s: %w; the kernel needs CONFIG_NET_CLS_BPF, and priority %d must be free", f.deviceName(), err, f.priority)
	}
	return nil
}

// inspectQdisc learns from the filters of the other direction whether saru added the qdisc. It also
// refuses the older qdisc "ingress" for a filter of the egress, which that would run at the ingress.
func (f *IngressFilter) inspectQdisc() error {
	opposite := *f
	opposite.parent = netlink.HANDLE_MIN_EGRESS
	if f.parent == netlink.HANDLE_MIN_EGRESS {
		opposite.parent = netlink.HANDLE_MIN_INGRESS
		all, err := ListConsistently(func() ([]netlink.Qdisc, error) { return f.netlinkHandle.QdiscList(f.link) })
		if err != nil {
			return fmt.Errorf("list the qdiscs of %s: %w", f.deviceName(), err)
		}
		if slices.ContainsFunc(all, func(q netlink.Qdisc) bool { return q.Type() == "ingress" }) {
			return fmt.Errorf("filter on %s: %w; replace its qdisc ingress by clsact", f.deviceName(), unix.EOPNOTSUPP)
		}
	}
	_, err := opposite.AttachedProgramID()
	f.ownsQdisc = opposite.ownsQdisc
	return err
}

// AttachedProgramID returns the kernel's ID of the attached program, or 0 if there is none.
func (f *IngressFilter) AttachedProgramID() (id int, err error) {
	all, err := f.listFilters(f.parent)
	f.filterHandle = 0
	for _, other := range all {
		if bpf, ok := other.(*netlink.BpfFilter); ok && strings.HasPrefix(bpf.Name, filterNamePrefix) {
			f.ownsQdisc = f.ownsQdisc || strings.HasSuffix(bpf.Name, ownQdiscNameSuffix)
			if bpf.Priority == f.priority {
				id, f.filterHandle = bpf.Id, bpf.Handle
			}
		}
	}
	return id, err
}

// IsPrecededByForeignFilter reports whether another tool's filter runs before this one.
func (f *IngressFilter) IsPrecededByForeignFilter() (bool, error) {
	all, err := f.listFilters(f.parent)
	return slices.ContainsFunc(all, func(other netlink.Filter) bool {
		return other.Attrs().Priority <= f.priority && isForeignFilter(other)
	}), err
}

// HasForeignNeighbour reports whether another tool has a filter at the interface's ingress.
func (f *IngressFilter) HasForeignNeighbour() (bool, error) {
	all, err := f.listFilters(f.parent)
	return slices.ContainsFunc(all, isForeignFilter), err
}

func isForeignFilter(f netlink.Filter) bool {
	bpf, ok := f.(*netlink.BpfFilter)
	return !ok || !strings.HasPrefix(bpf.Name, filterNamePrefix)
}

// Detach removes the program if it is there, and the qdisc if it is ours and unused.
func (f *IngressFilter) Detach() error {
	id, err := f.AttachedProgramID()
	if err != nil {
		return err
	}
	if id != 0 {
		if err := f.netlinkHandle.FilterDel(f.newBPFFilter(0)); err != nil && !isGoneError(err) {
			return fmt.Errorf("remove the filter from %s: %w", f.deviceName(), err)
		}
	}
	if !f.ownsQdisc {
		return nil
	}
	for _, parent := range []uint32{netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS} {
		if others, err := f.listFilters(parent); err != nil || len(others) > 0 {
			return err
		}
	}
	if err := f.netlinkHandle.QdiscDel(f.newClsactQdisc()); err != nil && !isGoneError(err) {
		return fmt.Errorf("remove traffic control from %s: %w", f.deviceName(), err)
	}
	return nil
}

// RemoveUnneeded removes the programs of this kind that no share needs, from all interfaces, and
// returns where they were.
func (k IngressFilterKind) RemoveUnneeded(needed func(device string, share int) bool) (removed []string, err error) {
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
		all, err := k.FilterOn(h, link, 0).listFilters(k.parent())
		errs = append(errs, err)
		for _, f := range slices.DeleteFunc(all, k.isOtherKind) {
			device, share := link.Attrs().Name, int(f.Attrs().Priority-k.Priority)
			if needed(device, share) {
				continue
			}
			if err := k.FilterOn(h, link, share).Detach(); err != nil {
				errs = append(errs, err)
				continue
			}
			removed = append(removed, fmt.Sprintf("the %s of share %d on %s", k.Name, share, device))
		}
	}
	return removed, errors.Join(errs...)
}

func (k IngressFilterKind) isOtherKind(f netlink.Filter) bool {
	bpf, ok := f.(*netlink.BpfFilter)
	return !ok || strings.TrimSuffix(bpf.Name, ownQdiscNameSuffix) != filterNamePrefix+k.Name
}

func (f *IngressFilter) deviceName() string { return f.link.Attrs().Name }

func (f *IngressFilter) newClsactQdisc() netlink.Qdisc {
	return &netlink.GenericQdisc{
		QdiscAttrs: netlink.QdiscAttrs{LinkIndex: f.link.Attrs().Index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT},
		QdiscType:  "clsact",
	}
}

func (f *IngressFilter) newBPFFilter(fd int) *netlink.BpfFilter {
	name := f.name
	if f.ownsQdisc {
		name += ownQdiscNameSuffix
	}
	return &netlink.BpfFilter{
		FilterAttrs: netlink.FilterAttrs{
			LinkIndex: f.link.Attrs().Index, Parent: f.parent, Handle: f.filterHandle, Protocol: unix.ETH_P_ALL, Priority: f.priority,
		},
		Fd: fd, Name: name, DirectAction: true,
	}
}

func (f *IngressFilter) listFilters(parent uint32) ([]netlink.Filter, error) {
	all, err := ListConsistently(func() ([]netlink.Filter, error) { return f.netlinkHandle.FilterList(f.link, parent) })
	if err != nil && !isGoneError(err) {
		return nil, fmt.Errorf("list the filters of %s: %w", f.deviceName(), err)
	}
	return all, nil
}

// isGoneError reports whether err says that the filter, the qdisc or the interface is gone.
func isGoneError(err error) bool {
	return errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENODEV)
}
