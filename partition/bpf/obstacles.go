package bpf

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/partition/nft"
)

// linkedPrograms has a linkedProgram as key from before this process attaches it until after it
// is detached. A process without CAP_SYS_ADMIN cannot ask the kernel whose program an ID is.
var linkedPrograms sync.Map

// A linkedProgram is a program on one interface. The same program may be on others.
type linkedProgram struct {
	link *programLink
	id   ebpf.ProgramID
}

func isLinkedByThisProcess(id ebpf.ProgramID) bool {
	for key := range linkedPrograms.Range {
		if key.(linkedProgram).id == id {
			return true
		}
	}
	return false
}

// CheckInterfaces returns why the program would be less safe than nftables on one of the
// interfaces of cfg, or nil. It changes nothing.
func CheckInterfaces(cfg nft.Config) error {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open a netlink socket: %w", err)
	}
	defer h.Close()
	names := append([]string{cfg.Interface}, cfg.FurtherInterfaces...)
	if cfg.Inside != nil {
		names = append(names, cfg.Inside.Interface)
	}
	for _, name := range names {
		device, err := h.LinkByName(name)
		if err != nil {
			return fmt.Errorf("interface %q: %w", name, err)
		}
		if err := checkInterface(h, device); err != nil {
			return err
		}
	}
	return nil
}

func checkInterface(h *netlink.Handle, device netlink.Link) error {
	name := device.Attrs().Name
	// In mode passthru every unicast frame is PACKET_HOST (macvlan_handle_frame in
	// drivers/net/macvlan.c). Only the table would refuse other directors' packets without the program.
	if m, is := device.(*netlink.Macvlan); is && m.Mode == netlink.MACVLAN_MODE_PASSTHRU {
		return fmt.Errorf("%s is a macvlan in mode passthru, which takes every frame for its own", name)
	}
	return checkNeighbours(h, device)
}

// ErrNeighbour reports another tool's tc program or filter. One before ours can hide frames from
// it, and one after ours can overwrite the accept tag. The nftables backend runs after all of them.
var ErrNeighbour = errors.New("another tool has a tc program or filter")

// CheckNeighbours returns ErrNeighbour if that applies to one of the interfaces. Any other error
// is inconclusive. Call it in the network namespace of Open.
func (f *Filter) CheckNeighbours() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.attachmentByInterface {
		if err := checkNeighbours(f.netlinkHandle, p.device); err != nil {
			return err
		}
	}
	return nil
}

// ErrTagLost reports that packets lack the accept tag at the input hook, and are dropped there. They
// have lost it, or the program has not seen them as packets for a VIP. The nftables backend decides such packets once more instead.
var ErrTagLost = errors.New("a firewall rule sets the priority of arriving packets or redirects them to a virtual IP, or they come by another interface with the same MAC")

// CheckTags returns ErrTagLost if that has happened since its last call. Any other error is
// inconclusive. Call it in the network namespace of Open.
func (f *Filter) CheckTags() error {
	// Loading programs takes long, and the next call makes up for this one.
	if !f.programsMu.TryLock() {
		return nil
	}
	defer f.programsMu.Unlock()
	before := f.untaggedCount
	count, err := nft.CountUntagged(f.companionTable)
	if err != nil {
		return err
	}
	f.untaggedCount = &count
	if before == nil || count <= *before {
		return nil
	}
	// A missing program or a stale table explains the drops too.
	if isIntact, err := f.verify(); !isIntact {
		return err
	}
	return ErrTagLost
}

func checkNeighbours(h *netlink.Handle, device netlink.Link) error {
	hasFilter, err := earlyClsactFilter.FilterOn(h, device, 0).HasForeignNeighbour()
	if err != nil {
		return err
	}
	if hasFilter || hasForeignTCXProgram(device.Attrs().Index) {
		return fmt.Errorf("%w at the ingress of %s", ErrNeighbour, device.Attrs().Name)
	}
	return nil
}

func hasForeignTCXProgram(ifindex int) bool {
	return slices.ContainsFunc(listTCXPrograms(ifindex), func(id ebpf.ProgramID) bool {
		// A share may have replaced its program since the first listing.
		return !isLinkedByThisProcess(id) && !mayBeSarus(id) && slices.Contains(listTCXPrograms(ifindex), id)
	})
}

// listTCXPrograms returns the programs at an interface's ingress, or none if the kernel has no tcx.
func listTCXPrograms(ifindex int) (ids []ebpf.ProgramID) {
	tcx, err := link.QueryPrograms(link.QueryOptions{Target: ifindex, Attach: ebpf.AttachTCXIngress})
	if err != nil {
		return nil
	}
	for _, p := range tcx.Programs {
		ids = append(ids, p.ID)
	}
	return ids
}

// mayBeSarus reports whether a program is gone, or is that of a running saru, as 'saru check'
// finds it.
func mayBeSarus(id ebpf.ProgramID) bool {
	program, err := ebpf.NewProgramFromID(id)
	if err != nil {
		return errors.Is(err, unix.ENOENT)
	}
	defer program.Close()
	info, err := program.Info()
	return err == nil && info.Name == admitProgram
}
