package lan

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/claimfilter"
	"saru/internal/kernel/nftable"
)

// Changes records the addresses and routes of lo, the sysctls, and the nftables tables that a
// process's LANs have set. A change that several LANs need stays until the last of them is
// closed.
//
// Each change is written to a file, if possible, before it is made. So Tidy can undo
// it after a crash.
type Changes struct {
	mu    sync.Mutex
	state undoState
	// openLANs are the open LANs.
	openLANs []*LAN
	// claimFilter keeps the kernel from claiming the virtual addresses. It is nil while there are
	// none.
	claimFilter *claimfilter.Filter
	// lacksARPFilter is set once the kernel has refused the filter's table for IPv4.
	lacksARPFilter atomic.Bool
	// sourceGuard stands in for the strict reverse path filters that were made loose.
	sourceGuard *nftable.Keeper
	// calls is nil until a LAN has Config.CallsFrom or Tidy runs, and again when no LAN is open.
	calls *ownCalls
	// areCallsOutdated is set if a LAN or an address may have changed since calls was updated.
	areCallsOutdated bool
	// listAdopted is nil until NoteAdoption is called.
	listAdopted func() map[netip.Addr]bool

	// OwnCallsFailed, unless nil, is called when the kernel begins to refuse what Config.CallsFrom
	// needs. Set it before a LAN is opened. It must not use the Changes or a LAN.
	OwnCallsFailed func(error)

	// Damaged has an error for each state file that could not be parsed. Of the changes in
	// such a file, only addresses and routes can be undone, because they carry our label or
	// protocol number.
	Damaged []error
}

// OpenChanges reads the changes that a crash left in file, and records all later changes
// there. others are the state files of earlier configurations. They are merged into file and
// then removed. None of the files needs to exist. If file is empty, the changes are kept only
// in memory.
func OpenChanges(file string, others ...string) (*Changes, error) {
	s, bad, err := openState(file)
	if err != nil {
		return nil, err
	}
	var merged []undoState
	damaged := []error{bad}
	for _, name := range others {
		o, bad, err := openState(name)
		if err != nil {
			return nil, err
		}
		damaged = append(damaged, bad)
		for key, c := range o.Sysctls {
			if _, known := s.Sysctls[key]; !known {
				s.Sysctls[key] = c
			}
		}
		for _, vip := range o.Local {
			if !slices.Contains(s.Local, vip) {
				s.Local = append(s.Local, vip)
			}
		}
		merged = append(merged, o)
	}
	if len(s.Sysctls)+len(s.Local) > 0 && len(merged) > 0 {
		s.save()
		if s.saveErr != nil {
			// Keep the other files, since their content could not be saved.
			merged = nil
		}
	}
	for _, o := range merged {
		if err := o.removeFile(); err != nil {
			return nil, err
		}
	}
	damaged = slices.DeleteFunc(damaged, func(err error) bool { return err == nil })
	return &Changes{state: s, Damaged: damaged, sourceGuard: nftable.NewKeeper(nftables.TableFamilyIPv4, sourceGuardName)}, nil
}

// SaveError returns the error of the last attempt to write the state file, or nil. Changes
// that the file lacks cannot be undone after a crash.
func (c *Changes) SaveError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state.saveErr
}

// addLAN registers a LAN as open, sets the ARP and rp_filter sysctls that it needs, and adds
// its virtual addresses to lo.
func (c *Changes) addLAN(l *LAN) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.openLANs = append(c.openLANs, l)
	if l.cfg.CallsFrom != "" {
		if err := c.openOwnCallsLocked(); err != nil {
			return fmt.Errorf("lan: %w", err)
		}
	}
	return c.setSysctlsAndAddVIPsLocked(l)
}

// reapply sets a LAN's sysctls and adds its virtual addresses to lo again, after another
// program has undone them.
func (c *Changes) reapply(l *LAN) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.setSysctlsAndAddVIPsLocked(l)
}

func (c *Changes) setSysctlsAndAddVIPsLocked(l *LAN) error {
	defer c.updateOwnCallsLocked()
	// The filter and the sysctls come first: the kernel must never answer for the addresses.
	if err := c.installClaimFilterLocked(l); err != nil {
		return err
	}
	errs := []error{c.undoObsoleteARPSysctlsLocked(), c.followRPFilterLocked(l)}
	for _, s := range l.requiredSysctls() {
		errs = append(errs, c.state.setSysctl(s.key, s.value))
	}
	if l.hasIPv4VIPOnLo() {
		errs = append(errs, c.state.ignoreARPForHostScope(l.cfg.Interface))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return c.addVIPsToLo(l)
}

// removeLAN unregisters a LAN. It removes the addresses from lo, and restores the sysctls,
// that no other open LAN needs. It may be called twice.
func (c *Changes) removeLAN(l *LAN) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.Index(c.openLANs, l)
	if i < 0 {
		return nil
	}
	c.openLANs = slices.Delete(c.openLANs, i, i+1)
	_, err := c.undoUnneededLocked(l.netlinkHandle)
	return err
}

// undoCrashLeftovers removes the addresses and restores the sysctls that a crashed run left
// and that l does not need. l must be the only open LAN.
func (c *Changes) undoCrashLeftovers(l *LAN) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.undoUnneededLocked(l.netlinkHandle)
	return err
}

// Tidy undoes the changes that no open LAN needs, and describes them. Call it when all
// configured LANs are open. Even if the state file is lost, it finds our addresses and routes
// on lo by their label and protocol number.
func (c *Changes) Tidy() (undone []string, err error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("lan: open a netlink socket: %w", err)
	}
	defer h.Close()
	marked, err := listOurVIPsOnLo(h)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, vip := range marked {
		if !slices.Contains(c.state.Local, vip) {
			c.state.Local = append(c.state.Local, vip)
		}
	}
	// A kernel without nftables fails here, and has no such leftovers either.
	_ = c.openOwnCallsLocked()
	return c.undoUnneededLocked(h)
}

// undoUnneededLocked removes the addresses from lo, and restores the sysctls, that no open LAN
// needs. Those that fail stay in the state file.
func (c *Changes) undoUnneededLocked(h *netlink.Handle) (undone []string, err error) {
	removed, err := c.removeUnneededVIPsFromLo(h)
	restored, serr := c.state.restoreSysctls(c.needsSysctl)
	// The routes go first, since they keep an address local.
	c.areCallsOutdated = true
	c.updateOwnCallsLocked()
	if err = errors.Join(err, serr, c.updateRPFiltersLocked(), c.updateClaimFilterLocked()); len(c.state.Local)+len(c.state.Sysctls) == 0 {
		err = errors.Join(err, c.state.removeFile())
	} else if len(removed)+len(restored) > 0 {
		c.state.save()
	}
	return append(removed, restored...), err
}

func (c *Changes) needsVIPOnLo(vip netip.Prefix) bool {
	return slices.ContainsFunc(c.openLANs, func(l *LAN) bool { return slices.Contains(l.vipsOnLo(), vip) })
}

func (c *Changes) needsSysctl(key string) bool {
	return slices.ContainsFunc(c.openLANs, func(l *LAN) bool {
		if key == acceptLocalPath(l.cfg.Interface) {
			return l.needsAcceptLocal()
		}
		if key == rpFilterPath(l.cfg.Interface) {
			return l.looseFilter != nil
		}
		isForVIPsOnLo := key == ipv4SysctlPath(l.cfg.Interface, "arp_ignore")
		return isForVIPsOnLo && l.hasIPv4VIPOnLo() || slices.ContainsFunc(l.requiredSysctls(), func(s sysctlSetting) bool { return s.key == key })
	})
}
