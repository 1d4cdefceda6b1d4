package lan

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
	"saru/internal/kernel/nl"
	"saru/internal/kernel/sysctl"
)

// A strict reverse path filter (RFC 3704) stays strict, with one exception. If the default route uses
// another interface, the filter would drop all clients from beyond the LAN. It is made loose then, and
// a table drops what it would have dropped, except for those clients.

// The values of rp_filter.
const (
	// In strict mode the route to the source must use the incoming interface.
	rpFilterStrict = 1
	// In loose mode any route to the source suffices.
	rpFilterLoose = "2"
)

const sourceGuardName = "saru_sources"

// remoteClient is an address that only a default route covers (RFC 5737).
var remoteClient = netip.MustParseAddr("203.0.113.255")

// A looseFilter describes a LAN whose strict filter must be loose.
type looseFilter struct {
	Device string
	VIPs   []netip.Prefix
	// Uplinks are the interfaces of the default route.
	Uplinks []string
}

func rpFilterPath(where string) string { return ipv4SysctlPath(where, "rp_filter") }

// hasStrictRPFilter reports whether an interface has a strict reverse path filter.
func hasStrictRPFilter(device string) (bool, error) {
	effective := 0
	for _, where := range []string{device, "all"} {
		text, err := sysctl.Read(rpFilterPath(where))
		if errors.Is(err, fs.ErrNotExist) {
			// The interface is missing at the moment.
			return false, nil
		}
		n, nerr := strconv.Atoi(text)
		if err = errors.Join(err, nerr); err != nil {
			return false, fmt.Errorf("lan: sysctl: %w", err)
		}
		effective = max(effective, n)
	}
	return effective == rpFilterStrict, nil
}

// followRPFilter fits the reverse path filter to the routes of l, and repairs it.
func (c *Changes) followRPFilter(l *LAN) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.followRPFilterLocked(l)
}

func (c *Changes) followRPFilterLocked(l *LAN) (err error) {
	if l.looseFilter, err = c.findLooseFilterLocked(l); err != nil {
		return err
	}
	return c.updateRPFiltersLocked()
}

// findLooseFilterLocked returns nil if the filter of l can stay as the operator has set it.
func (c *Changes) findLooseFilterLocked(l *LAN) (*looseFilter, error) {
	// A gateway's hosts are not behind the default route.
	if !l.hasIPv4VIPOnLo() || l.cfg.Router {
		return nil, nil
	}
	key := rpFilterPath(l.cfg.Interface)
	_, isRecorded := c.state.Sysctls[key]
	isLoosened := isRecorded && sysctl.Value(key) == rpFilterLoose
	isStrict, err := hasStrictRPFilter(l.cfg.Interface)
	if !isStrict && !isLoosened {
		return nil, err
	}
	uplinks := nl.FindRouteLinks(l.netlinkHandle, remoteClient)
	if len(uplinks) == 0 || slices.Contains(uplinks, l.ifindex) {
		return nil, nil
	}
	f := &looseFilter{Device: l.cfg.Interface, VIPs: l.VIPs()}
	for _, index := range uplinks {
		// An interface that has just gone has taken its route along.
		if link, err := l.netlinkHandle.LinkByIndex(index); err == nil {
			f.Uplinks = append(f.Uplinks, link.Attrs().Name)
		}
	}
	return f, nil
}

// updateRPFiltersLocked keeps each filter loose only while the table guards it.
func (c *Changes) updateRPFiltersLocked() error {
	var filters []looseFilter
	for _, l := range c.openLANs {
		if l.looseFilter != nil {
			filters = append(filters, *l.looseFilter)
		}
	}
	restored, err := c.state.restoreSysctls(func(key string) bool { return !strings.HasSuffix(key, "/rp_filter") || c.needsSysctl(key) })
	if len(restored) > 0 {
		c.state.save()
	}
	if err != nil {
		return err
	}
	if len(filters) == 0 {
		return c.sourceGuard.Remove()
	}
	if err := c.sourceGuard.Set(fmt.Sprint(filters), func() nftable.Content { return describeSourceGuard(filters) }); err != nil {
		return fmt.Errorf("lan: guard the loose rp_filter, which needs nft_fib_ipv4: %w", err)
	}
	for _, f := range filters {
		err = cmp.Or(err, c.state.setSysctl(rpFilterPath(f.Device), rpFilterLoose))
	}
	return err
}

func describeSourceGuard(filters []looseFilter) (content nftable.Content) {
	// The chain comes after the operator's marks, which may choose a route, and before translations.
	const afterMangle = -140
	arrivals := nftable.NewFilterChain("prerouting", nftables.ChainHookPrerouting, afterMangle)
	matchNoRoute := func(lookup expr.Fib) nftable.Rule { return matchRouteByArrival(lookup, expr.CmpOpEq) }
	isToOtherHost := nftable.Rule{
		&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Register: 1, Data: binary.NativeEndian.AppendUint32(nil, unix.RTN_UNICAST)},
	}
	strays := nftable.NewRegularChain("strays",
		// The kernel, or else package owncalls, decides these.
		slices.Concat(nftable.MatchLocalSource(), nftable.Accept()),
		// With br_netfilter the hook also sees the frames that a bridge passes to its guests.
		slices.Concat(isToOtherHost, matchRouteByArrival(expr.Fib{FlagDADDR: true}, expr.CmpOpNeq), nftable.Accept()))
	for i, f := range filters {
		arrives := nftable.MatchMeta(expr.MetaKeyIIFNAME, nftable.PadName(f.Device)...)
		arrivals.Rules = append(arrivals.Rules, slices.Concat(
			arrives, matchNoRoute(expr.Fib{FlagSADDR: true}), matchNoRoute(expr.Fib{FlagSADDR: true, FlagMARK: true}), nftable.GoTo(strays.Name)))
		vips := nftable.IPv4.NewNetworkSet(fmt.Sprint("vips_", i), f.VIPs)
		content.Sets = append(content.Sets, vips)
		isToVIP := nftable.Rule{nftable.IPv4.LoadAddr(nftable.IPv4.DstOffset, 1), &expr.Lookup{SourceRegister: 1, SetName: vips.Name}}
		for _, uplink := range f.Uplinks {
			isFromBeyond := nftable.Rule{&expr.Fib{Register: 1, FlagSADDR: true, ResultOIFNAME: true}, &expr.Cmp{Register: 1, Data: nftable.PadName(uplink)}}
			strays.Rules = append(strays.Rules, slices.Concat(arrives, isToVIP, isFromBeyond, nftable.Accept()))
		}
	}
	strays.Rules = append(strays.Rules, nftable.Drop())
	content.Chains = []nftable.Chain{strays, arrivals}
	return content
}

// matchRouteByArrival looks an address up among the routes of the incoming interface, and compares the
// result with "no route".
func matchRouteByArrival(lookup expr.Fib, op expr.CmpOp) nftable.Rule {
	lookup.Register = 1
	lookup.FlagIIF = true
	lookup.ResultOIF = true
	return nftable.Rule{&lookup, &expr.Cmp{Op: op, Register: 1, Data: make([]byte, 4)}}
}
