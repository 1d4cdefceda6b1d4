package lanwatch

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/arp"
	"saru/membership"
)

// Directors other than the master resolve the virtual addresses, as clients do. No reply
// means that the request did not reach the master. For example, a switch that snoops MLD
// without a querier drops solicitations.
const (
	arpCheckInterval = 5 * time.Second
	// missedARPRepliesForFault is how many requests in a row must go unanswered.
	missedARPRepliesForFault = 2
	// missedARPRepliesOnLossyLink replaces it while this director loses packets to other hosts too.
	missedARPRepliesOnLossyLink = 12
)

// An arpCheck counts the missing replies for each virtual address.
type arpCheck struct {
	vips                []netip.Addr
	nextAddrIndex       int
	missedRepliesByAddr map[netip.Addr]int
}

func newARPCheck(vips []netip.Prefix) *arpCheck {
	c := &arpCheck{missedRepliesByAddr: map[netip.Addr]int{}}
	for _, v := range vips {
		if v.IsSingleIP() {
			c.vips = append(c.vips, v.Addr())
		}
	}
	return c
}

// nextAddrs returns the next address of each family, round robin.
func (c *arpCheck) nextAddrs() (addrs []netip.Addr) {
	for i := range c.vips {
		a := c.vips[(c.nextAddrIndex+i)%len(c.vips)]
		if !slices.ContainsFunc(addrs, func(b netip.Addr) bool { return a.Is4() == b.Is4() }) {
			addrs = append(addrs, a)
		}
	}
	c.nextAddrIndex++
	return addrs
}

// recordResult records the result of one request.
func (c *arpCheck) recordResult(a netip.Addr, answered bool) {
	if answered {
		delete(c.missedRepliesByAddr, a)
	} else {
		c.missedRepliesByAddr[a]++
	}
}

// findFault describes the first unanswered address. The fault has no message if there is none.
func (c *arpCheck) findFault(responder string, losesOwnPackets bool) fault.Fault {
	f := fault.Fault{Source: fault.SourceARP}
	needed := missedARPRepliesForFault
	if losesOwnPackets {
		needed = missedARPRepliesOnLossyLink
	}
	i := slices.IndexFunc(c.vips, func(a netip.Addr) bool { return c.missedRepliesByAddr[a] >= needed })
	if i < 0 {
		return f
	}
	// A later loss of this director's own must not end the fault.
	c.missedRepliesByAddr[c.vips[i]] = missedARPRepliesOnLossyLink
	f.Impact = "clients and routers may not find the virtual IP"
	if c.vips[i].Is6() {
		f.Message = fmt.Sprintf("no reply to neighbour solicitations for %v from %s", c.vips[i], responder)
		f.Remedy = "if the switches snoop MLD, switch a querier on"
	} else {
		f.Message = fmt.Sprintf("no reply to ARP requests for %v from %s", c.vips[i], responder)
		f.Remedy = "if a switch has ARP inspection, let it trust the directors' ports"
	}
	return f
}

// describeARPResponder names the other director that should answer ARP for the virtual
// addresses, as in "the master d1". It returns "" if no other director should, or if this director's
// own link may lose the answer.
func (w *Watcher) describeARPResponder(s *membership.Snapshot) string {
	if s.Members[0].HasPoorLink {
		return ""
	}
	for _, m := range s.Members[1:] {
		switch {
		case m.Open == 0 || !m.Heard || m.IsAcrossSplit:
		case m.MissesThisNode:
			// This director's requests may not arrive either.
		case w.IsSingleMode && !m.WasHeardInFrames && w.HasOwnerProgram():
			// A cloud passes no broadcasts, and the program tells the provider where the address is.
			// Without a program, only ARP could move the address.
		case w.IsSpreadMode:
			return "the director that has it"
		case w.IsSingleMode:
			return "the owner " + m.Name
		case m.Name == s.Master:
			return "the master " + m.Name
		}
	}
	return ""
}

// lacksCarrier reports whether an interface is down or has no carrier. That is a fault of its own,
// and explains why nobody is heard there.
func lacksCarrier(device string) bool {
	link, err := netlink.LinkByName(device)
	return err == nil && link.Attrs().RawFlags&unix.IFF_LOWER_UP == 0
}

// WatchARP resolves the virtual addresses on device until ctx ends. listVIPs returns the addresses
// that all directors have there.
func (w *Watcher) WatchARP(ctx context.Context, device string, port *arp.Port, listVIPs func() []netip.Prefix, losesOwnPackets func() bool) error {
	// Nobody answers on a dummy interface, which only holds addresses.
	if link, err := netlink.LinkByName(device); err == nil && link.Attrs().RawFlags&unix.IFF_NOARP != 0 {
		return nil
	}
	var vips []netip.Prefix
	check := newARPCheck(nil)
	for task.Pause(ctx, arpCheckInterval) {
		if now := listVIPs(); !slices.Equal(now, vips) {
			vips, check = now, newARPCheck(now)
		}
		snap, err := w.Engine.Snapshot(ctx)
		if err != nil {
			return nil // The call fails only when ctx has ended.
		}
		responder := w.describeARPResponder(&snap)
		if responder == "" || len(check.vips) == 0 || lacksCarrier(device) {
			clear(check.missedRepliesByAddr)
			w.Engine.SetFault(ctx, fault.Fault{Source: fault.SourceARP, Subject: device})
			continue
		}
		for _, a := range check.nextAddrs() {
			// An error means that the interface is gone, which another detector reports.
			if isAnswered, err := port.IsVIPAnswered(ctx, a); err == nil {
				check.recordResult(a, isAnswered)
			}
		}
		f := check.findFault(responder, losesOwnPackets())
		f.Subject = device
		if w.IsFloodMode && f.IsActive() {
			f.Remedy += `; if a switch or hypervisor allows only a port's own MAC, use share.mode = "forward"`
		}
		w.Engine.SetFault(ctx, f)
	}
	return nil
}
