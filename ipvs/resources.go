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

func (sr sysctlResource) Wanted() desired.State {
	want := desired.State{}
	for _, s := range sr.cfg.requiredSysctls() {
		want[sysctlPrefix+s.Name] = s.Value
	}
	// The refresh period is compared with a fixed text and not a number, because
	// tuneRefreshPeriod may change the number between Wanted and Found.
	want[sysctlPrefix+sysctlRefreshPeriod] = "as syncd set it"
	return want
}

func (sr sysctlResource) Found() (desired.State, error) {
	found := sr.Wanted()
	return found, sr.forEachSetting(func(s sysctlValue) error {
		now, err := readSysctl(s.Name)
		if err == nil && !s.isSatisfiedBy(now) {
			found[sysctlPrefix+s.Name] = now
		}
		return err
	})
}

func (sr sysctlResource) Restore() error { return sr.forEachSetting(sysctlValue.apply) }

// forEachSetting calls f with every wanted setting. A sysctl that the kernel lacks is no error.
func (sr sysctlResource) forEachSetting(f func(sysctlValue) error) (failed error) {
	sr.refreshPeriodMu.Lock()
	defer sr.refreshPeriodMu.Unlock()
	for _, s := range sr.cfg.requiredSysctls() {
		if r := sr.refreshPeriod.Load(); s.Name == sysctlRefreshPeriod && r != 0 {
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

func (r syncThreadsResource) tunAddrStateKey() string {
	return fmt.Sprintf("%v on %s", tunAddr, r.cfg.Interface)
}

func describeLinkState(up bool, mtu, queue int) string {
	return fmt.Sprintf("%s with MTU %d and queue %d", map[bool]string{true: "up", false: "down"}[up], mtu, queue)
}

func (r syncThreadsResource) Wanted() desired.State {
	want := desired.State{r.cfg.Interface: describeLinkState(true, tunMTU, tunQueueLen), r.tunAddrStateKey(): addrStateSet}
	for _, d := range r.cfg.syncThreads() {
		if d.Role == Backup || !r.cfg.InjectOnly {
			want[threadName(d)] = threadStateRunning
		}
	}
	return want
}

func (r syncThreadsResource) Found() (desired.State, error) {
	found := desired.State{}
	daemons, err := r.client.Daemons()
	for _, d := range daemons {
		if r.cfg.isOwnThread(d) {
			found[threadName(d)] = threadStateRunning
		}
	}
	if err != nil || nameOfTUN(r.tun.Load()) != r.cfg.Interface {
		return found, err
	}
	link, err := r.linkConn.Link(r.cfg.Interface)
	if err != nil {
		return nil, err
	}
	found[r.cfg.Interface] = describeLinkState(link.Up, link.MTU, link.TxQueueLen)
	addrs, err := r.linkConn.Addrs(link.Index)
	for _, a := range addrs {
		if a.Addr() == tunAddr {
			found[r.tunAddrStateKey()] = addrStateSet
		}
	}
	return found, err
}

func (r syncThreadsResource) Restore() error {
	threads := r.cfg.syncThreads()
	backup, master := threads[0], threads[1]
	err := r.restoreTUN()
	if err == nil && !r.cfg.InjectOnly {
		err = r.restoreThread(master)
	}
	return cmp.Or(r.restoreThread(backup), err)
}

// restoreTUN sets the interface up. It creates it again if it was deleted or renamed.
func (r syncThreadsResource) restoreTUN() error {
	if nameOfTUN(r.tun.Load()) != r.cfg.Interface {
		if _, err := r.stopDaemons(Master); err != nil {
			return err
		}
		tun, err := openTUN(r.cfg.Interface)
		if err != nil {
			return err
		}
		err = removeTUN(r.tun.Swap(tun))
		task.Wake(r.tunReplaced)
		if err != nil {
			return err
		}
	}
	return setupTUN(r.cfg.Interface)
}

// restoreThread starts a sync thread unless it runs. It leaves a foreign one alone.
func (r syncThreadsResource) restoreThread(want Daemon) error {
	daemons, err := r.client.Daemons()
	switch i := slices.IndexFunc(daemons, func(d Daemon) bool { return d.Role == want.Role }); {
	case err != nil:
		return err
	case i < 0:
		return r.client.StartDaemon(want)
	case !r.cfg.isOwnThread(daemons[i]):
		return errors.New(r.cfg.foreignThreadMessage(daemons[i]))
	}
	return nil
}

// guardResource is the desired state of the guard's nftables table.
type guardResource struct{ *Tap }

func (r guardResource) String() string { return "nftables table " + r.cfg.Interface }

func (r guardResource) Wanted() desired.State { return desired.State{r.String(): "complete"} }

func (r guardResource) Found() (desired.State, error) {
	if ok, err := r.guard.isIntact(); !ok {
		return nil, err
	}
	return r.Wanted(), nil
}

func (r guardResource) Restore() error { return r.installGuard() }
