package bpf

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"

	"saru/internal/kernel/nl"
)

// ErrXDP reports that the XDP program cannot be attached to an interface. The wrapping error
// gives the reason.
var ErrXDP = errors.New("cannot attach an XDP program")

// ErrProgram matches the errors of loading and attaching the programs, which the nftables backend
// would not have. It does not match those of the plan, the table or a missing interface.
var ErrProgram = errors.New("the kernel refused a program")

// A programError is an error that matches ErrProgram.
type programError struct{ error }

func (e programError) Unwrap() error        { return e.error }
func (e programError) Is(target error) bool { return target == ErrProgram }

// earlyClsactFilter is the tc filter that holds the program on kernels without tcx. It has an
// early priority, because another filter's verdict would hide frames from the program.
var earlyClsactFilter = nl.IngressFilterKind{Name: "filter", Priority: 0x100}

// lateClsactFilter is the tc filter that holds the program with Options.Late. It runs after
// the programs of package forward.
var lateClsactFilter = nl.IngressFilterKind{Name: "late-filter", Priority: 0x5c00}

// Tidy removes the programs that a crash left and that no share needs, and returns where they
// were. Such programs would drop another backend's packets. Only a program in clsact outlives
// its process.
func Tidy(needed func(device string, share int) bool) (removed []string, err error) {
	return earlyClsactFilter.RemoveUnneeded(needed)
}

// TidyLate is Tidy for programs that were attached with Options.Late.
func TidyLate(needed func(device string, share int) bool) (removed []string, err error) {
	return lateClsactFilter.RemoveUnneeded(needed)
}

// An interfaceAttachment is an interface with the programs that are attached to it.
type interfaceAttachment struct {
	device   netlink.Link
	tcx, xdp programLink
	clsact   *nl.IngressFilter
	// clsactID is the ID of the program in clsact, or 0 if tcx is used.
	clsactID int
	// avoidsTCX is set if a program in clsact must run first: the Relabeler with Options.Late, or
	// that of package underlay on a bridge. It is also set in mode single, where the lease may be
	// long: the program then outlives a killed daemon, and serves until a standby may take over.
	// In mode forward it must outlive the daemon to hand the other directors' frames on.
	avoidsTCX bool
}

// attach puts the programs in place. It replaces earlier ones without a gap.
func (a *interfaceAttachment) attach(programs map[string]*ebpf.Program) error {
	device := a.device.Attrs()
	hadLink := a.tcx.link != nil
	err := a.tcx.setProgram(programs[admitProgram], func(prog *ebpf.Program) (link.Link, error) {
		if a.avoidsTCX {
			return nil, ebpf.ErrNotSupported
		}
		return link.AttachTCX(link.TCXOptions{Program: prog, Interface: device.Index, Attach: ebpf.AttachTCXIngress, Anchor: link.Head()})
	})
	if err == nil && !hadLink {
		// A crash may leave a program in clsact, which would drop what this one admits.
		err = a.clsact.Detach()
	}
	// Kernels before Linux 6.6 have no tcx.
	if errors.Is(err, ebpf.ErrNotSupported) {
		if err = a.clsact.Attach(programs[admitProgram].FD()); err == nil {
			a.clsactID, err = a.clsact.AttachedProgramID()
		}
	}
	if err != nil {
		return fmt.Errorf("bpf: attach to %s: %w", device.Name, err)
	}
	if programs[xdpDropProgram] == nil {
		return nil
	}
	// Never in generic mode, which is slower than tc alone.
	if err := a.xdp.setProgram(programs[xdpDropProgram], func(prog *ebpf.Program) (link.Link, error) {
		return link.AttachXDP(link.XDPOptions{Program: prog, Interface: device.Index, Flags: link.XDPDriverMode})
	}); err != nil {
		return fmt.Errorf("%w to %s: %s", ErrXDP, device.Name, nl.ExplainXDPError(err, device.MTU))
	}
	return nil
}

// isIntact reports whether the programs are where attach put them.
func (a *interfaceAttachment) isIntact() (bool, error) {
	if a.clsactID != 0 {
		if id, err := a.clsact.AttachedProgramID(); id != a.clsactID {
			return false, err
		}
	}
	if ok, err := a.tcx.isIntact(); !ok {
		return false, err
	}
	return a.xdp.isIntact()
}

// isPrecededByOtherTool reports whether another tool's program may run before ours. ours is
// the most programs that saru may have attached. It only counts the tcx programs, because
// reading their names needs CAP_SYS_ADMIN. The result is a hint, so an error yields false.
func (a *interfaceAttachment) isPrecededByOtherTool(ours int) bool {
	if a.clsactID != 0 {
		if is, _ := a.clsact.IsPrecededByForeignFilter(); is {
			return true
		}
		// Our program is in clsact, and every tcx program runs before it.
		ours--
	}
	tcx, err := link.QueryPrograms(link.QueryOptions{Target: a.device.Attrs().Index, Attach: ebpf.AttachTCXIngress})
	return err == nil && len(tcx.Programs) > max(ours, 0) && tcx.Programs[0].ID != a.tcx.programID
}

func (a *interfaceAttachment) detach() error {
	return errors.Join(a.xdp.close(), a.tcx.close(), a.clsact.Detach())
}

// A programLink attaches a program through a BPF link, which ends with the process. The zero
// value is not attached.
type programLink struct {
	link      link.Link
	programID ebpf.ProgramID
}

// setProgram attaches prog. It updates the existing link if it can, because many drivers take
// the interface down for a new XDP link.
func (l *programLink) setProgram(prog *ebpf.Program, attach func(*ebpf.Program) (link.Link, error)) error {
	info, err := prog.Info()
	if err != nil {
		return err
	}
	id, _ := info.ID()
	// Record the program before it is attached, so that no other share takes it for another tool's.
	linkedPrograms.Store(linkedProgram{l, id}, true)
	if l.link == nil || l.link.Update(prog) != nil {
		fresh, err := attach(prog)
		if err != nil {
			linkedPrograms.Delete(linkedProgram{l, id})
			return err
		}
		// Any old link has been detached by another program.
		l.close()
		l.link = fresh
	}
	linkedPrograms.Delete(linkedProgram{l, l.programID})
	l.programID = id
	return nil
}

func (l *programLink) isIntact() (bool, error) {
	if l.link == nil {
		return true, nil
	}
	info, err := l.link.Info()
	if err != nil {
		return false, fmt.Errorf("bpf: read a link: %w", err)
	}
	attached := info.TCX() != nil && info.TCX().Ifindex != 0 || info.XDP() != nil && info.XDP().Ifindex != 0
	return attached && info.Program == l.programID, nil
}

func (l *programLink) close() error {
	if l.link == nil {
		return nil
	}
	defer linkedPrograms.Delete(linkedProgram{l, l.programID})
	// Close alone leaves the link attached while a forked child has the descriptor.
	return errors.Join(l.link.Detach(), l.link.Close())
}
