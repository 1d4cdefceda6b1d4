package bpf

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/nl"
)

// ErrXDP reports an interface that cannot take the XDP program. The error says why.
var ErrXDP = errors.New("cannot attach an XDP program")

// legacy is the program's place on kernels without tcx. It is early, because another
// filter's verdict would hide frames from it.
var legacy = nl.IngressKind{Name: "filter", Priority: 0x100}

// late is the place for Options.Late, behind the programs of package forward.
var late = nl.IngressKind{Name: "late-filter", Priority: 0x5c00}

// Tidy removes the programs that a crash left and no share needs, and returns where they
// were. They would drop another backend's packets. Only clsact outlives a process.
func Tidy(needed func(device string, share int) bool) (removed []string, err error) {
	return legacy.Tidy(needed)
}

// TidyLate is Tidy for programs that were attached with Options.Late.
func TidyLate(needed func(device string, share int) bool) (removed []string, err error) {
	return late.Tidy(needed)
}

// A port is an interface with the programs attached to it.
type port struct {
	device   netlink.Link
	tcx, xdp hook
	clsact   *nl.IngressFilter
	clsactID int  // of the program there; 0 if tcx is used
	late     bool // never use tcx, which runs before clsact
}

// attach puts the programs in place. It replaces earlier ones without a gap.
func (p *port) attach(programs map[string]*ebpf.Program) error {
	device := p.device.Attrs()
	err := p.tcx.set(programs[admit], func(prog *ebpf.Program) (link.Link, error) {
		if p.late {
			return nil, ebpf.ErrNotSupported
		}
		return link.AttachTCX(link.TCXOptions{Program: prog, Interface: device.Index, Attach: ebpf.AttachTCXIngress, Anchor: link.Head()})
	})
	if errors.Is(err, ebpf.ErrNotSupported) { // before Linux 6.6
		if err = p.clsact.Attach(programs[admit].FD()); err == nil {
			p.clsactID, err = p.clsact.Program()
		}
	}
	if err != nil {
		return fmt.Errorf("bpf: attach to %s: %w", device.Name, err)
	}
	if programs[refuse] == nil {
		return nil
	}
	// Never in generic mode, which is slower than tc alone.
	if err := p.xdp.set(programs[refuse], func(prog *ebpf.Program) (link.Link, error) {
		return link.AttachXDP(link.XDPOptions{Program: prog, Interface: device.Index, Flags: link.XDPDriverMode})
	}); err != nil {
		return fmt.Errorf("%w to %s: %s", ErrXDP, device.Name, whyNoXDP(err, device.MTU))
	}
	return nil
}

// whyNoXDP explains an error of the kernel, which gives only a number for a link.
func whyNoXDP(err error, mtu int) string {
	switch {
	case errors.Is(err, unix.EBUSY), errors.Is(err, unix.EEXIST):
		return "it has one already, of another share or another tool"
	case errors.Is(err, unix.EOPNOTSUPP):
		return "its driver does not support XDP, or not with its present settings"
	}
	return fmt.Sprintf("its driver refuses (%v); the usual causes are the MTU (%d), LRO and too few queues", err, mtu)
}

// intact reports whether the programs are where attach put them.
func (p *port) intact() (bool, error) {
	if p.clsactID != 0 {
		if id, err := p.clsact.Program(); id != p.clsactID {
			return false, err
		}
	}
	if ok, err := p.tcx.intact(); !ok {
		return false, err
	}
	return p.xdp.intact()
}

// preceded counts tcx programs, because reading their names needs CAP_SYS_ADMIN. It is a
// hint, so an error means no.
func (p *port) preceded(ours int) bool {
	if p.clsactID != 0 {
		if is, _ := p.clsact.Preceded(); is {
			return true
		}
		ours-- // all of tcx runs before clsact
	}
	tcx, err := link.QueryPrograms(link.QueryOptions{Target: p.device.Attrs().Index, Attach: ebpf.AttachTCXIngress})
	return err == nil && len(tcx.Programs) > max(ours, 0) && tcx.Programs[0].ID != p.tcx.program
}

func (p *port) detach() error { return errors.Join(p.xdp.close(), p.tcx.close(), p.clsact.Detach()) }

// A hook holds a program by a BPF link, which ends with the process. The zero hook is
// unused.
type hook struct {
	link    link.Link
	program ebpf.ProgramID
}

// set keeps the link if it can: many drivers take the interface down for a new XDP link.
func (h *hook) set(prog *ebpf.Program, attach func(*ebpf.Program) (link.Link, error)) error {
	if h.link == nil || h.link.Update(prog) != nil {
		fresh, err := attach(prog)
		if err != nil {
			return err
		}
		h.close() // somebody has detached it
		h.link = fresh
	}
	info, err := h.link.Info()
	if err == nil {
		h.program = info.Program
	}
	return err
}

func (h *hook) intact() (bool, error) {
	if h.link == nil {
		return true, nil
	}
	info, err := h.link.Info()
	if err != nil {
		return false, fmt.Errorf("bpf: read a link: %w", err)
	}
	attached := info.TCX() != nil && info.TCX().Ifindex != 0 || info.XDP() != nil && info.XDP().Ifindex != 0
	return attached && info.Program == h.program, nil
}

func (h *hook) close() error {
	if h.link == nil {
		return nil
	}
	// Close alone leaves the link attached while a forked child has the descriptor.
	return errors.Join(h.link.Detach(), h.link.Close())
}
