package lan

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Changes records the addresses and routes of lo, and the sysctls, that a process's
// LANs have set. A change that several LANs need stays until the last of them is
// closed.
//
// Each change is written to a file, if possible, before it is made. So Tidy can undo
// it after a crash.
type Changes struct {
	mu    sync.Mutex
	state state
	lans  []*LAN // that are open

	// Damaged describes the files that could not be parsed. Of their changes only
	// addresses and routes can be undone, by their marks.
	Damaged []error
}

// OpenChanges reads the changes that a crash left. From now on file has them all;
// others are files of earlier configurations, which are merged into it and
// removed. No file needs to exist. An empty name keeps the changes in memory.
func OpenChanges(file string, others ...string) (*Changes, error) {
	s, bad, err := openState(file)
	if err != nil {
		return nil, err
	}
	var merged []state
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
		if s.note(); s.unnoted != nil {
			merged = nil // the others stay
		}
	}
	for _, o := range merged {
		if err := o.remove(); err != nil {
			return nil, err
		}
	}
	damaged = slices.DeleteFunc(damaged, func(err error) bool { return err == nil })
	return &Changes{state: s, Damaged: damaged}, nil
}

// SaveError returns why the file lacks some changes, or nil. These could not be undone
// after a crash.
func (c *Changes) SaveError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state.unnoted
}

// add makes the changes that a LAN needs.
func (c *Changes) add(l *LAN) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lans = append(c.lans, l)
	return c.makeLocked(l)
}

// makeAgain repeats the changes that another program has undone.
func (c *Changes) makeAgain(l *LAN) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.makeLocked(l)
}

func (c *Changes) makeLocked(l *LAN) error {
	// The sysctls come first: the kernel must never answer for the addresses.
	var errs []error
	for _, s := range l.settings() {
		errs = append(errs, c.state.set(s.key, s.value))
	}
	if l.has4() {
		errs = append(errs, c.state.loosen(l.cfg.Interface))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return c.addLocal(l)
}

// drop undoes the changes that no other LAN needs. It may be called twice.
func (c *Changes) drop(l *LAN) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.Index(c.lans, l)
	if i < 0 {
		return nil
	}
	c.lans = slices.Delete(c.lans, i, i+1)
	_, err := c.undoLocked(l.handle)
	return err
}

// undo undoes the changes that a crash left and that l, the only LAN, does not need.
func (c *Changes) undo(l *LAN) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.undoLocked(l.handle)
	return err
}

// Tidy undoes the changes that no open LAN needs, and describes them. Call it when all
// configured LANs are open. If the file is lost, it finds addresses and routes of lo
// by their marks.
func (c *Changes) Tidy() (undone []string, err error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("lan: open a netlink socket: %w", err)
	}
	defer h.Close()
	marked, err := markedLocal(h)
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
	return c.undoLocked(h)
}

// undoLocked undoes the changes that no open LAN needs. Those that fail stay in the
// file.
func (c *Changes) undoLocked(h *netlink.Handle) (undone []string, err error) {
	removed, err := c.removeLocal(h)
	restored, serr := c.state.restoreSysctls(c.needsSysctl)
	if err = errors.Join(err, serr); len(c.state.Local)+len(c.state.Sysctls) == 0 {
		err = errors.Join(err, c.state.remove())
	} else if len(removed)+len(restored) > 0 {
		c.state.note()
	}
	return append(removed, restored...), err
}

func (c *Changes) needsLocal(vip netip.Prefix) bool {
	return slices.ContainsFunc(c.lans, func(l *LAN) bool { return slices.Contains(l.cfg.VIPs, vip) })
}

func (c *Changes) needsSysctl(key string) bool {
	return slices.ContainsFunc(c.lans, func(l *LAN) bool {
		return l.has4() && key == conf(l.cfg.Interface, "rp_filter") ||
			slices.ContainsFunc(l.settings(), func(s setting) bool { return s.key == key })
	})
}
