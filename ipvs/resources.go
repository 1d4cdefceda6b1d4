package ipvs

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"saru/internal/base/task"
	"saru/internal/desired"
)

// newReconciler returns the task that restores the tap's sysctls, interface, sync threads and
// nftables guard after other programs change them.
func (t *Tap) newReconciler() *desired.Reconciler {
	things := []desired.Object{sysctlResource{t}, syncThreadsResource{t}, guardResource{t}}
	return desired.NewReconciler(func(thing desired.Object, f desired.Outcome) {
		if len(f.RepairedDifferences) > 0 {
			t.log.Warn("restored what another program changed", "what", thing.String(), "found", strings.Join(f.RepairedDifferences, "; "))
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		// A broken nftables guard does not make the tap unhealthy, since the tap works without
		// it. Stats.Guarded reports it.
		switch thing.(type) {
		case sysctlResource:
			t.brokenSysctls = f.RemainingDifferences
		case syncThreadsResource:
			t.brokenThreads = f.RemainingDifferences
		}
	}, things...)
}

// describeBrokenState lists the sync threads, interface settings and sysctls that another
// program changed and that cannot be restored. It returns "" if there are none.
func (t *Tap) describeBrokenState() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.Join(slices.Concat(t.brokenThreads, t.brokenSysctls), "; ")
}

// sysctlResource is the desired state of the sysctls of IPVS. A wrong value does harm
// silently: with sync_persist_mode the kernel reports no persistent client, and with
// sync_version 0 no IPv6.
type sysctlResource struct{ *Tap }

const sysctlPrefix = "net.ipv4.vs."

func (sysctlResource) String() string { return "sysctls" }

func (k sysctlResource) Wanted() desired.State {
	want := desired.State{}
	for _, s := range k.cfg.requiredSysctls() {
		want[sysctlPrefix+s.Name] = s.Value
	}
	// The refresh period is compared with a fixed text and not a number, because
	// tuneRefreshPeriod may change the number between Wanted and Found.
	want[sysctlPrefix+sysctlRefreshPeriod] = "as syncd set it"
	return want
}

func (k sysctlResource) Found() (desired.State, error) {
	found := k.Wanted()
	return found, k.forEachSetting(func(s sysctlValue) error {
		now, err := readSysctl(s.Name)
		if err == nil && !s.isSatisfiedBy(now) {
			found[sysctlPrefix+s.Name] = now
		}
		return err
	})
}

func (k sysctlResource) Restore() error { return k.forEachSetting(sysctlValue.apply) }

// forEachSetting calls f with every wanted setting. A sysctl that the kernel lacks is no error.
func (k sysctlResource) forEachSetting(f func(sysctlValue) error) (failed error) {
	k.refreshPeriodMu.Lock()
	defer k.refreshPeriodMu.Unlock()
	for _, s := range k.cfg.requiredSysctls() {
		if r := k.refreshPeriod.Load(); s.Name == sysctlRefreshPeriod && r != 0 {
			s.Value = formatSeconds(time.Duration(r))
		}
		if err := f(s); failed == nil && !errors.Is(err, fs.ErrNotExist) {
			failed = err
		}
	}
	return failed
}

// syncThreadsResource is the desired state of the TUN interface and the sync threads. They are one
// resource because the master thread keeps the interface and the address that it found at its
// start.
type syncThreadsResource struct{ *Tap }

const (
	threadStateRunning = "running"
	addrStateSet       = "set"
)

func (syncThreadsResource) String() string { return "interface and sync threads" }

func threadName(d Daemon) string { return d.Role.String() + " sync thread" }

func (k syncThreadsResource) tunAddrStateKey() string {
	return fmt.Sprintf("%v on %s", tunAddr, k.cfg.Interface)
}

func describeLinkState(up bool, mtu, queue int) string {
	return fmt.Sprintf("%s with MTU %d and queue %d", map[bool]string{true: "up", false: "down"}[up], mtu, queue)
}

func (k syncThreadsResource) Wanted() desired.State {
	want := desired.State{k.cfg.Interface: describeLinkState(true, tunMTU, tunQueueLen), k.tunAddrStateKey(): addrStateSet}
	for _, d := range k.cfg.syncThreads() {
		if d.Role == Backup || !k.cfg.InjectOnly {
			want[threadName(d)] = threadStateRunning
		}
	}
	return want
}

func (k syncThreadsResource) Found() (desired.State, error) {
	found := desired.State{}
	daemons, err := k.client.Daemons()
	for _, d := range daemons {
		if k.cfg.isOwnThread(d) {
			found[threadName(d)] = threadStateRunning
		}
	}
	if err != nil || nameOfTUN(k.tun.Load()) != k.cfg.Interface {
		return found, err
	}
	link, err := k.linkConn.Link(k.cfg.Interface)
	if err != nil {
		return nil, err
	}
	found[k.cfg.Interface] = describeLinkState(link.Up, link.MTU, link.TxQueueLen)
	addrs, err := k.linkConn.Addrs(link.Index)
	for _, a := range addrs {
		if a.Addr() == tunAddr {
			found[k.tunAddrStateKey()] = addrStateSet
		}
	}
	return found, err
}

func (k syncThreadsResource) Restore() error {
	threads := k.cfg.syncThreads()
	backup, master := threads[0], threads[1]
	err := k.restoreTUN()
	if err == nil && !k.cfg.InjectOnly {
		err = k.restoreThread(master)
	}
	return cmp.Or(k.restoreThread(backup), err)
}

// restoreTUN sets the interface up. It creates it again if it was deleted or renamed.
func (k syncThreadsResource) restoreTUN() error {
	if nameOfTUN(k.tun.Load()) != k.cfg.Interface {
		if _, err := k.stopDaemons(Master); err != nil {
			return err
		}
		tun, err := openTUN(k.cfg.Interface)
		if err != nil {
			return err
		}
		err = removeTUN(k.tun.Swap(tun))
		task.Wake(k.tunReplaced)
		if err != nil {
			return err
		}
	}
	return setupTUN(k.cfg.Interface)
}

// restoreThread starts a sync thread unless it runs. It leaves a foreign one alone.
func (k syncThreadsResource) restoreThread(want Daemon) error {
	daemons, err := k.client.Daemons()
	switch i := slices.IndexFunc(daemons, func(d Daemon) bool { return d.Role == want.Role }); {
	case err != nil:
		return err
	case i < 0:
		return k.client.StartDaemon(want)
	case !k.cfg.isOwnThread(daemons[i]):
		return errors.New(k.cfg.foreignThreadMessage(daemons[i]))
	}
	return nil
}

// guardResource is the desired state of the guard's nftables table.
type guardResource struct{ *Tap }

func (k guardResource) String() string { return "nftables table " + k.cfg.Interface }

func (k guardResource) Wanted() desired.State { return desired.State{k.String(): "complete"} }

func (k guardResource) Found() (desired.State, error) {
	if ok, err := k.guard.isIntact(); !ok {
		return nil, err
	}
	return k.Wanted(), nil
}

func (k guardResource) Restore() error { return k.installGuard() }
