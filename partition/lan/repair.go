package lan

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"strings"
	"time"

	"saru/internal/base/prefix"
	"saru/internal/desired"
	"saru/internal/kernel/sysctl"
)

// This file makes a LAN a desired.Object, whose state is its addresses, sysctls and
// memberships. An address counts as present if the kernel routes it to this host.

// These are the values that Wanted gives for a virtual address, for the sysctls rp_filter and
// arp_ignore, and for the claim filter.
const (
	stateVIPOnLo       = "on lo"
	stateRPFilterFits  = "fit for the routes"
	stateARPIgnoreSet  = "above 0"
	stateFilterInPlace = "in place"
)

// A new IPv6 address becomes usable some milliseconds later, after a kernel worker has
// run (addrconf_dad_work in net/ipv6/addrconf.c).
const (
	addrReadyInterval = 5 * time.Millisecond
	addrReadyAttempts = 20
)

// Wanted returns the addresses, sysctls and memberships that the LAN needs. It implements
// desired.Object.
func (l *LAN) Wanted() desired.State {
	want := l.wantedMemberships()
	for _, s := range l.requiredSysctls() {
		want[dottedSysctlName(s.key)] = s.value
	}
	if l.hasIPv4VIPOnLo() {
		want[dottedSysctlName(rpFilterPath(l.cfg.Interface))] = stateRPFilterFits
	}
	if l.needsARPIgnoreForHostScope() {
		want[dottedSysctlName(ipv4SysctlPath(l.cfg.Interface, "arp_ignore"))] = stateARPIgnoreSet
	}
	want[claimFilterKey] = stateFilterInPlace
	for _, v := range l.vipsOnLo() {
		want[prefix.Format(v)] = stateVIPOnLo
	}
	return want
}

// Found reads the addresses, sysctls and memberships from the kernel. It implements
// desired.Object. The sysctls of a missing interface count as correct.
func (l *LAN) Found() (desired.State, error) {
	var found desired.State
	err := l.inOwnNamespace(func() (err error) {
		if found, err = l.readMemberships(); err != nil {
			return err
		}
		for _, s := range l.requiredSysctls() {
			is, err := sysctl.Read(s.key)
			if errors.Is(err, fs.ErrNotExist) {
				is, err = s.value, nil
			}
			if err != nil {
				return fmt.Errorf("sysctl: %w", err)
			}
			found[dottedSysctlName(s.key)] = is
		}
		if err := l.addClaimDefencesTo(found); err != nil {
			return err
		}
		// A new route is no damage, so the filter follows it here. Restore repeats a failure, and reports it.
		found[dottedSysctlName(rpFilterPath(l.cfg.Interface))] = stateRPFilterFits
		if l.changes.followRPFilter(l) != nil {
			found[dottedSysctlName(rpFilterPath(l.cfg.Interface))] = "unfit"
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	local, err := l.findLocalVIPs()
	if err != nil {
		return nil, err
	}
	for _, v := range local {
		found[prefix.Format(v)] = stateVIPOnLo
	}
	return found, nil
}

// Restore puts back the addresses, sysctls and memberships, and waits briefly until they take
// effect. It also adopts a new MAC of the interface. It implements desired.Object.
func (l *LAN) Restore() error {
	l.repairCount.Add(1)
	// Link reports an interface that is gone, or has the shared MAC.
	if mac, err := l.sourceMAC(); err == nil {
		l.knownMAC.Store(&mac)
	}
	if err := l.inOwnNamespace(func() error { return errors.Join(l.changes.reapply(l), l.rejoinMACAndGroups()) }); err != nil {
		return err
	}
	return l.awaitWantedState()
}

// awaitWantedState waits briefly until new addresses have taken effect.
func (l *LAN) awaitWantedState() error {
	for range addrReadyAttempts {
		if found, err := l.Found(); err != nil || len(desired.Differences(l.Wanted(), found)) == 0 {
			return err
		}
		time.Sleep(addrReadyInterval)
		// A firewall's script may flush the ruleset more than once.
		if err := l.changes.restoreClaimFilter(); err != nil {
			return err
		}
	}
	return nil
}

// inOwnNamespace calls f on a locked thread, and fails if that thread is not in the network
// namespace of Open. Sysctls belong to the thread's namespace.
func (l *LAN) inOwnNamespace(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	here, err := sysctl.NetNamespaceID()
	if err != nil {
		return err
	}
	if here != l.netns {
		return fmt.Errorf("this thread is in the network namespace %s, not in %s", here, l.netns)
	}
	return f()
}

// newReconciler returns the task that repairs the LAN's kernel state unless Config.Kept is set.
func (l *LAN) newReconciler() *desired.Reconciler {
	return desired.NewReconciler(func(_ desired.Object, f desired.Outcome) {
		for _, what := range append(f.RepairedDifferences, f.RemainingDifferences...) {
			if l.cfg.Changed != nil {
				l.cfg.Changed(what)
			}
		}
	}, l)
}

func dottedSysctlName(key string) string { return strings.ReplaceAll(key, "/", ".") }
