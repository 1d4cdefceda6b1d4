package fastpath

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"

	"saru/internal/kernel/nl"
)

var (
	// forwardFilter takes frames away, so it runs after other tools' filters.
	forwardFilter = nl.IngressFilterKind{Name: "fast-path", Priority: 0xfd00}
	// learnFilter runs before other tools' filters, since forwarded frames pass those too.
	learnFilter = nl.IngressFilterKind{Name: "learn", Priority: 0x100, AtEgress: true}
)

// A Hook is where the fast path takes an interface's packets.
type Hook string

// The hooks.
const (
	NoHook Hook = ""
	TC     Hook = "tc"
	XDP    Hook = "xdp"
)

// A Placement says what is attached to one interface.
type Placement struct {
	Interface string
	// Hook is NoHook with Config.HasFilter, or after an error.
	Hook Hook
	// XDPError is why a card has no XDP, although that is wanted.
	XDPError error
}

// A port is an interface with the programs on it.
type port struct {
	learn, forward tcProgram
	xdp            link.Link
	// xdpError keeps Attach from trying again, since each attempt may take the link down.
	xdpError error
}

// A tcProgram is a place in traffic control.
type tcProgram struct {
	*nl.IngressFilter
	// id is that of the program which was attached last, or 0.
	id int
}

// keepAttached attaches program unless it is there, and reports whether it was missing.
func (t *tcProgram) keepAttached(program *ebpf.Program) (wasMissing bool, err error) {
	if id, err := t.AttachedProgramID(); err != nil || id != 0 && id == t.id {
		return false, err
	}
	if err := t.Attach(program.FD()); err != nil {
		return true, err
	}
	t.id, err = t.AttachedProgramID()
	return true, err
}

func (p *port) detach() error {
	err := errors.Join(p.forward.Detach(), p.learn.Detach())
	if p.xdp != nil {
		// Close alone leaves the link attached while a forked child has the descriptor.
		err = errors.Join(err, p.xdp.Detach(), p.xdp.Close())
	}
	return err
}

// errTooLateForXDP is the XDPError of a card that was first wanted when its link had to stay up.
var errTooLateForXDP = errors.New("it came into use after the start, and XDP may take its link down; a restart of saru adds XDP")

// Attach puts the programs on the wanted interfaces that are suitable and up, and restores removed
// programs. It takes the interfaces by their indexes. A change of XDP may take a link down. So a card
// gets XDP only with mayAddXDP, and an interface keeps its programs until it is no longer suitable.
// Call Attach in the network namespace of Open. An error at one interface does not affect the others.
func (p *Path) Attach(wanted []int, mayAddXDP bool) (placements []Placement, err error) {
	p.attachMu.Lock()
	defer p.attachMu.Unlock()
	indexes := slices.AppendSeq(slices.Clone(wanted), maps.Keys(p.portByIndex))
	slices.Sort(indexes)
	var devices []netlink.Link
	var errs []error
	for _, index := range slices.Compact(indexes) {
		device, err := p.netlinkHandle.LinkByIndex(index)
		_, isGone := errors.AsType[netlink.LinkNotFoundError](err)
		switch port := p.portByIndex[index]; {
		case err != nil && !isGone:
			errs = append(errs, fmt.Errorf("look up interface %d: %w", index, err))
		case !isGone && isSuitable(device) && (port != nil || isUp(device)):
			devices = append(devices, device)
		case port != nil:
			errs = append(errs, port.detach())
			delete(p.portByIndex, index)
		}
	}
	for _, device := range devices {
		placement, err := p.attachTo(device, len(devices) > 1, mayAddXDP)
		placements = append(placements, placement)
		errs = append(errs, err)
	}
	return placements, errors.Join(errs...)
}

func (p *Path) attachTo(device netlink.Link, hasOtherInterfaces, mayAddXDP bool) (Placement, error) {
	port := p.findPort(device)
	placement := Placement{Interface: device.Attrs().Name}
	learnProgram := "saru_learn"
	if IsCard(device) {
		learnProgram = "saru_learn_card"
	}
	if _, err := port.learn.keepAttached(p.collection.Programs[learnProgram]); err != nil || p.cfg.HasFilter {
		return placement, err
	}
	if p.cfg.WantsXDP && IsCard(device) {
		p.tryXDP(port, device, mayAddXDP)
		placement.XDPError = port.xdpError
	}
	// XDP can only send a frame back where it came from.
	if port.xdp == nil || hasOtherInterfaces {
		wasMissing, err := port.forward.keepAttached(p.collection.Programs["saru_fast_tc"])
		if err == nil && wasMissing {
			// A flow may have ended unseen meanwhile.
			err = p.Forget()
		}
		if err != nil {
			return placement, err
		}
		placement.Hook = TC
	}
	if port.xdp != nil {
		placement.Hook = XDP
	}
	return placement, nil
}

func (p *Path) findPort(device netlink.Link) *port {
	index := device.Attrs().Index
	if p.portByIndex[index] == nil {
		p.portByIndex[index] = &port{
			learn:   tcProgram{IngressFilter: learnFilter.FilterOn(p.netlinkHandle, device, p.cfg.ShareID)},
			forward: tcProgram{IngressFilter: forwardFilter.FilterOn(p.netlinkHandle, device, p.cfg.ShareID)},
		}
	}
	return p.portByIndex[index]
}

func (p *Path) tryXDP(port *port, device netlink.Link, mayAddXDP bool) {
	if port.xdp != nil && isDetached(port.xdp) {
		// The link is of no use any more, so an error does not matter.
		_ = port.xdp.Close()
		port.xdp = nil
	}
	if port.xdp != nil || port.xdpError != nil {
		return
	}
	if !mayAddXDP {
		port.xdpError = errTooLateForXDP
		return
	}
	// The generic mode would be slower than traffic control.
	options := link.XDPOptions{Program: p.collection.Programs["saru_fast_xdp"], Interface: device.Attrs().Index, Flags: link.XDPDriverMode}
	attached, err := link.AttachXDP(options)
	if err != nil {
		port.xdpError = errors.New(nl.ExplainXDPError(err, device.Attrs().MTU))
		return
	}
	port.xdp = attached
}

// isDetached reports whether an XDP link is known to have lost its interface. Another interface may
// have the same index by now.
func isDetached(l link.Link) bool {
	info, err := l.Info()
	return err == nil && info.XDP() != nil && info.XDP().Ifindex == 0
}

// RemoveLeftovers removes the programs that a crash left, and returns where they were. Call it before
// any Attach.
func RemoveLeftovers() (removed []string, err error) {
	isNeeded := func(string, int) bool { return false }
	forwarders, forwardErr := forwardFilter.RemoveUnneeded(isNeeded)
	learners, learnErr := learnFilter.RemoveUnneeded(isNeeded)
	return slices.Concat(forwarders, learners), errors.Join(forwardErr, learnErr)
}
