package lan

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"saru/internal/desired"
	"saru/internal/kernel/claimfilter"
)

// This file keeps the claim filter in step with the open LANs.

// claimFilterKey names the filter in a desired.State.
const claimFilterKey = "the nftables table " + claimfilter.TableName

// updateClaimFilterLocked gives the filter the virtual addresses of all open LANs, and those that
// are still on lo. Call it before an address becomes local, and after it has ceased to be. It also
// removes the tables of a crashed process.
func (c *Changes) updateClaimFilterLocked() (err error) {
	if c.claimFilter == nil {
		if c.claimFilter, err = claimfilter.Open(); err != nil {
			return fmt.Errorf("lan: %w", err)
		}
	}
	// A change from here on is left for the next call.
	c.claimFilter.IsOutdated()
	c.areCallsOutdated = true
	vips := slices.Clone(c.state.Local)
	// An address that we keep on lo is another program's if an interface has it. During a migration
	// that is VRRP, which serves the clients while the directors wait.
	var exemptable []netip.Prefix
	var lans []claimfilter.Interface
	for _, l := range c.openLANs {
		if l.cfg.CallerMakesVIPsLocal {
			c.claimFilter.AllowUnchangedRequests()
		}
		vips, exemptable = append(vips, l.VIPs()...), append(exemptable, l.vipsOnLo()...)
		if lan := (claimfilter.Interface{Index: l.ifindex, MAC: l.ownMAC()}); !slices.Contains(lans, lan) {
			lans = append(lans, lan)
		}
	}
	err = c.claimFilter.Set(vips, exemptable, lans)
	if c.claimFilter.WhyUnsupported(true) != nil {
		c.lacksARPFilter.Store(true)
	}
	if len(c.openLANs) == 0 {
		err = errors.Join(err, c.claimFilter.Close())
		c.claimFilter = nil
	}
	for _, l := range c.openLANs {
		err = errors.Join(err, l.repeater.follow(l.VIPs(), c.claimFilter.OwnSubnets(l.ifindex)))
	}
	if err != nil {
		return fmt.Errorf("lan: %w", err)
	}
	return nil
}

// installClaimFilterLocked updates and repairs the filter. Sysctls can stand in for it only if l
// has its addresses on lo.
func (c *Changes) installClaimFilterLocked(l *LAN) error {
	if err := c.updateClaimFilterLocked(); err != nil {
		return err
	}
	if c.claimFilter == nil {
		return errClosed
	}
	err := c.claimFilter.Restore()
	for _, is4 := range []bool{true, false} {
		if l.cfg.CallerMakesVIPsLocal && slices.ContainsFunc(l.VIPs(), func(v netip.Prefix) bool { return isIPv4(v) == is4 }) {
			err = errors.Join(err, c.claimFilter.WhyUnsupported(is4))
		}
	}
	if err != nil {
		return fmt.Errorf("lan: %w", err)
	}
	return nil
}

var errClosed = errors.New("lan: closed")

func (c *Changes) restoreClaimFilter() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.claimFilter == nil {
		return errClosed
	}
	return c.claimFilter.Restore()
}

// checkClaimFilter reports whether the filter is intact. First it follows the operator's changes
// of the machine's own addresses and of arp_ignore, since those are no damage to report.
func (c *Changes) checkClaimFilter() (intact bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.claimFilter == nil {
		return false, errClosed
	}
	// A failed write leaves the filter damaged, and Restore then reports the error. The other
	// steps are tried again at the next call.
	if c.claimFilter.IsOutdated() {
		_ = c.updateClaimFilterLocked()
	}
	c.updateOwnCallsLocked()
	_ = c.undoObsoleteARPSysctlsLocked()
	return c.claimFilter.IsIntact()
}

func (c *Changes) undoObsoleteARPSysctlsLocked() error {
	if c.lacksARPFilter.Load() {
		return nil
	}
	// Only a filter with IPv4 addresses has shown that the kernel supports it.
	if !slices.ContainsFunc(c.openLANs, (*LAN).hasIPv4VIP) {
		return nil
	}
	restored, err := c.state.restoreSysctls(func(key string) bool { return !c.state.isObsoleteARPSysctl(key) })
	if len(restored) > 0 {
		c.state.save()
	}
	return err
}

func (l *LAN) needsARPIgnoreForHostScope() bool {
	return l.hasIPv4VIPOnLo() && !l.changes.lacksARPFilter.Load()
}

// addClaimDefencesTo adds the state of the filter and of arp_ignore to found.
func (l *LAN) addClaimDefencesTo(found desired.State) error {
	intact, err := l.changes.checkClaimFilter()
	if err != nil {
		return err
	}
	found[claimFilterKey] = map[bool]string{true: stateFilterInPlace, false: "gone or changed"}[intact]
	if !l.needsARPIgnoreForHostScope() {
		return nil
	}
	answers, err := answersForHostScope(l.cfg.Interface)
	found[dottedSysctlName(ipv4SysctlPath(l.cfg.Interface, "arp_ignore"))] = map[bool]string{true: arpIgnoreNothing, false: stateARPIgnoreSet}[answers]
	return err
}
