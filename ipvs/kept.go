package ipvs

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"saru/internal/desired"
	"saru/internal/task"
)

// keeper returns the task that restores the tap's state after other programs change
// it.
func (t *Tap) keeper() *desired.Reconciler {
	things := []desired.Object{keptSysctls{t}, keptPath{t}, keptGuard{t}}
	return desired.NewReconciler(func(thing desired.Object, f desired.Outcome) {
		if len(f.Restored) > 0 {
			t.log.Warn("restored what another program changed", "what", thing.String(), "found", strings.Join(f.Restored, "; "))
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		switch thing.(type) { // the tap works without its guard; Stats reports that
		case keptSysctls:
			t.brokenSysctls = f.Broken
		case keptPath:
			t.brokenPath = f.Broken
		}
	}, things...)
}

// broken describes the state that the keeper cannot restore, or returns "".
func (t *Tap) broken() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.Join(slices.Concat(t.brokenPath, t.brokenSysctls), "; ")
}

// keptSysctls are the sysctls of IPVS. A wrong one does harm silently: with
// sync_persist_mode the kernel reports no persistent client, with sync_version 0 no IPv6.
type keptSysctls struct{ *Tap }

const sysctlPrefix = "net.ipv4.vs."

func (keptSysctls) String() string { return "sysctls" }

func (k keptSysctls) Wanted() desired.State {
	want := desired.State{}
	for _, s := range k.cfg.sysctls() {
		want[sysctlPrefix+s.Name] = s.Was
	}
	want[sysctlPrefix+sysctlRefresh] = "as syncd set it" // retune may change it during a look
	return want
}

func (k keptSysctls) Found() (desired.State, error) {
	found := k.Wanted()
	return found, k.each(func(s setting) error {
		now, err := readSysctl(s.Name)
		if err == nil && !s.holds(now) {
			found[sysctlPrefix+s.Name] = now
		}
		return err
	})
}

func (k keptSysctls) Restore() error { return k.each(setting.apply) }

// each calls f with every wanted setting. A sysctl that the kernel lacks is no error.
func (k keptSysctls) each(f func(setting) error) (failed error) {
	k.tuning.Lock()
	defer k.tuning.Unlock()
	for _, s := range k.cfg.sysctls() {
		if r := k.refresh.Load(); s.Name == sysctlRefresh && r != 0 {
			s.Was = seconds(time.Duration(r))
		}
		if err := f(s); failed == nil && !errors.Is(err, fs.ErrNotExist) {
			failed = err
		}
	}
	return failed
}

// keptPath is the TUN interface and the sync threads. They are one Thing because the
// master thread keeps the interface and the address that it found at its start.
type keptPath struct{ *Tap }

const (
	isRunning = "running"
	isSet     = "set"
)

func (keptPath) String() string { return "interface and sync threads" }

func threadName(d Daemon) string { return d.Role.String() + " sync thread" }

func (k keptPath) addressName() string { return fmt.Sprintf("%v on %s", tunAddr, k.cfg.Interface) }

func linkState(up bool, mtu, queue int) string {
	return fmt.Sprintf("%s with MTU %d and queue %d", map[bool]string{true: "up", false: "down"}[up], mtu, queue)
}

func (k keptPath) Wanted() desired.State {
	want := desired.State{k.cfg.Interface: linkState(true, tunMTU, tunQueue), k.addressName(): isSet}
	for _, d := range k.cfg.daemons() {
		if d.Role == Backup || !k.cfg.InjectOnly {
			want[threadName(d)] = isRunning
		}
	}
	return want
}

func (k keptPath) Found() (desired.State, error) {
	found := desired.State{}
	daemons, err := k.client.Daemons()
	for _, d := range daemons {
		if k.cfg.ours(d) {
			found[threadName(d)] = isRunning
		}
	}
	if err != nil || nameOfTUN(k.tun.Load()) != k.cfg.Interface {
		return found, err
	}
	link, err := k.links.Link(k.cfg.Interface)
	if err != nil {
		return nil, err
	}
	found[k.cfg.Interface] = linkState(link.Up, link.MTU, link.Queue)
	addrs, err := k.links.Addrs(link.Index)
	for _, a := range addrs {
		if a.Addr() == tunAddr {
			found[k.addressName()] = isSet
		}
	}
	return found, err
}

func (k keptPath) Restore() error {
	threads := k.cfg.daemons()
	backup, master := threads[0], threads[1]
	err := k.restoreTUN()
	if err == nil && !k.cfg.InjectOnly {
		err = k.restoreThread(master)
	}
	return cmp.Or(k.restoreThread(backup), err)
}

// restoreTUN sets the interface up. It creates it again if it was deleted or renamed.
func (k keptPath) restoreTUN() error {
	if nameOfTUN(k.tun.Load()) != k.cfg.Interface {
		if _, err := k.stopDaemons(Master); err != nil {
			return err
		}
		tun, err := openTUN(k.cfg.Interface)
		if err != nil {
			return err
		}
		err = removeTUN(k.tun.Swap(tun))
		task.Wake(k.reopened)
		if err != nil {
			return err
		}
	}
	return setupTUN(k.cfg.Interface)
}

// restoreThread starts a sync thread unless it runs. It leaves a foreign one alone.
func (k keptPath) restoreThread(want Daemon) error {
	daemons, err := k.client.Daemons()
	switch i := slices.IndexFunc(daemons, func(d Daemon) bool { return d.Role == want.Role }); {
	case err != nil:
		return err
	case i < 0:
		return k.client.StartDaemon(want)
	case !k.cfg.ours(daemons[i]):
		return errors.New(k.cfg.foreign(daemons[i]))
	}
	return nil
}

// keptGuard is the guard's nftables table.
type keptGuard struct{ *Tap }

func (k keptGuard) String() string { return "nftables table " + k.cfg.Interface }

func (k keptGuard) Wanted() desired.State { return desired.State{k.String(): "complete"} }

func (k keptGuard) Found() (desired.State, error) {
	if ok, err := k.guard.present(); !ok {
		return nil, err
	}
	return k.Wanted(), nil
}

func (k keptGuard) Restore() error { return k.installGuard() }
