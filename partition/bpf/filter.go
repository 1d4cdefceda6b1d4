package bpf

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/fastpath"
	"saru/internal/kernel/nl"
	"saru/partition"
	"saru/partition/nft"
)

// Options are the choices that only this backend has.
type Options struct {
	// XDP drops other directors' packets in the driver. An interface takes one XDP
	// program. Many drivers take the link down for a moment at Open and at Close.
	XDP bool

	// Late attaches the program with a late tc priority, so that it runs after a
	// forward.Relabeler. That is slower, and nft.Config.Relabeled does not need it.
	Late bool

	// SkipsLaterPrograms ends traffic control for a client's admitted packet. The programs of
	// package forward and of other shares have nothing to do for it, but another tool's may.
	// So a caller that sets this must watch Filter.CheckNeighbours.
	SkipsLaterPrograms bool

	// WithoutPerfmon loads the programs without CAP_PERFMON, even if the process has it. So root
	// gets the same verdict and the same code, with barriers against Spectre, as a service that
	// has only CAP_BPF.
	WithoutPerfmon bool

	// FastPath, unless nil, gets each admitted packet, and may forward it. It must stay open until
	// the Filter is closed.
	FastPath *fastpath.Path
	// ForwardsInXDP gives FastPath those packets in the driver already, if XDP is set.
	ForwardsInXDP bool
}

func (o Options) hasFastPathInXDP() bool { return o.FastPath != nil && o.ForwardsInXDP }

var errClosed = fmt.Errorf("bpf: %w", os.ErrClosed)

// A Filter holds the programs of one share, and their lease. Its methods are safe for
// concurrent use. Arm, Confirm and Apply do not wait for the other methods' system calls.
type Filter struct {
	options        Options
	companionTable nft.Companion
	lease          lease
	// netns identifies the network namespace in which Open was called.
	netns           string
	cfg             nft.Config
	planChangeStage stageTracker
	routeWriter     routeWriter

	// programsMu serialises everything that replaces or removes the programs. It is taken
	// before mu.
	programsMu sync.Mutex
	change     *partition.Change
	// stageSlot is the index of the change's stage in the shared memory.
	stageSlot uint8
	// untaggedCount is the last reading of CheckTags. It is nil after a Reset, Replan or Prepare.
	untaggedCount *uint64

	mu sync.Mutex
	// maps is nil once the Filter is closed. It is written only while both programsMu and mu
	// are held.
	maps          *persistentMaps
	netlinkHandle *netlink.Handle
	// attachmentByInterface is keyed by interface name.
	attachmentByInterface map[string]*interfaceAttachment

	// bucketsMu is the only lock that Apply needs. It is taken last, and is never held across
	// a system call.
	bucketsMu sync.Mutex
	// isAttached is set if all interfaces have the programs for the current plans, f.change.
	isAttached     bool
	appliedBuckets nft.Desired
}

// Open attaches the programs with all buckets closed, and replaces programs that a crash left.
// If it fails, it leaves nothing in the kernel.
func Open(cfg nft.Config, o Options) (_ *Filter, err error) {
	// Only the fast path's XDP program hands frames on.
	dropsAllForeignInXDP := o.XDP && !o.hasFastPathInXDP()
	switch {
	case cfg.Queues != nil:
		return nil, errors.New("bpf: the program judges, not queues")
	case cfg.Own && (dropsAllForeignInXDP || cfg.Inside != nil):
		return nil, errors.New("bpf: XDP and LVS-NAT need a shared MAC")
	}
	f := &Filter{cfg: cfg, options: o, lease: lease{duration: cfg.Lease}, attachmentByInterface: map[string]*interfaceAttachment{}}
	if f.lease.now, err = bootClock(); err != nil {
		return nil, err
	}
	if f.netns, err = currentNetns(); err != nil {
		return nil, fmt.Errorf("bpf: %w", err)
	}
	// The companion comes first: it checks cfg, and locks out a second daemon.
	if f.companionTable, err = nft.OpenCompanion(cfg); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
		}
	}()
	if f.maps, err = newPersistentMaps(cfg.Plan.Buckets); err != nil {
		return nil, err
	}
	f.routeWriter.peers = f.maps.shared.peers
	f.routeWriter.routes = f.maps.shared.routeByBucket[:cfg.Plan.Buckets]
	f.lease.deadline = &f.maps.shared.leaseEnd
	f.lease.token, f.lease.revocation = cfg.RevocationToken, &f.maps.shared.revocation
	if f.netlinkHandle, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		return nil, fmt.Errorf("bpf: open a netlink socket: %w", err)
	}
	if err := f.reinstallPrograms(&cfg.Plan); err != nil {
		return nil, err
	}
	return f, nil
}

func currentNetns() (string, error) { return os.Readlink("/proc/thread-self/ns/net") }

// reinstallPrograms closes all buckets and replaces the programs. If next is nil, the plan
// stays. The caller holds programsMu.
func (f *Filter) reinstallPrograms(next *partition.Plan) error {
	if f.maps == nil {
		return errClosed
	}
	f.closeBuckets()
	if next != nil {
		d, err := partition.NewDivider(*next)
		if err != nil {
			return fmt.Errorf("bpf: %w", err)
		}
		f.beginChange(d.IdentityChange())
	}
	f.planChangeStage.rewriteSlot()
	loaded, err := f.loadProgramsForInterfaces(f.change, f.stageSlot)
	if err != nil {
		return err
	}
	// The kernel keeps its own references to the attached programs.
	defer loaded.Close()
	return f.attach(loaded)
}

// closeBuckets ends the lease and closes all buckets until programs are attached again.
func (f *Filter) closeBuckets() {
	f.bucketsMu.Lock()
	defer f.bucketsMu.Unlock()
	f.lease.revoke()
	f.isAttached, f.appliedBuckets = false, nft.Desired{}
	f.maps.shared.storeBuckets(f.appliedBuckets)
}

// loadProgramsForInterfaces looks up the interfaces, and loads the programs for them into the
// kernel.
func (f *Filter) loadProgramsForInterfaces(c *partition.Change, slot uint8) (*ebpf.Collection, error) {
	// A link names its interface by index, in the namespace of the calling thread.
	if here, _ := currentNetns(); here != f.netns {
		return nil, errors.New("bpf: called outside the filter's network namespace")
	}
	for _, name := range f.cfg.FurtherInterfaces {
		if _, err := f.resolveInterface(name); err != nil {
			return nil, err
		}
	}
	inside, err := f.resolveInterface(f.cfg.Interface)
	if err == nil && f.cfg.Inside != nil {
		inside, err = f.resolveInterface(f.cfg.Inside.Interface)
	}
	if err != nil {
		return nil, err
	}
	cfg := f.cfg
	if cfg.Own {
		ifi, err := nl.InterfaceByName(cfg.Interface)
		if err != nil {
			return nil, fmt.Errorf("bpf: interface %q: %w", cfg.Interface, err)
		}
		cfg.MAC = ifi.HardwareAddr
	}
	return loadPrograms(f.maps, c, slot, lanConstants(&cfg, inside, f.companionTable.Pass()), f.options)
}

// attach replaces the programs on all interfaces. If it fails, it closes all buckets.
func (f *Filter) attach(loaded *ebpf.Collection) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.attachmentByInterface {
		if err := p.attach(loaded.Programs); err != nil {
			f.closeBuckets()
			return programError{err}
		}
	}
	f.bucketsMu.Lock()
	defer f.bucketsMu.Unlock()
	f.isAttached = true
	return nil
}

// resolveInterface makes f.attachmentByInterface[name] refer to the interface that has this
// name now.
func (f *Filter) resolveInterface(name string) (ifindex int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	device, err := f.netlinkHandle.LinkByName(name)
	if err != nil {
		return 0, fmt.Errorf("bpf: interface %q: %w", name, err)
	}
	ifindex = device.Attrs().Index
	if old := f.attachmentByInterface[name]; old != nil {
		if old.device.Attrs().Index == ifindex {
			return ifindex, nil
		}
		err = old.detach()
	}
	place := earlyClsactFilter
	if f.options.Late {
		place = lateClsactFilter
	}
	// Beside another tool's program it matters more to run first, which only tcx allows.
	forwardsAfterCrash := f.cfg.Own && checkNeighbours(f.netlinkHandle, device) == nil
	avoidsTCX := f.options.Late || f.cfg.Relabeled || forwardsAfterCrash || device.Type() == "bridge"
	f.attachmentByInterface[name] = &interfaceAttachment{device: device, clsact: place.FilterOn(f.netlinkHandle, device, f.cfg.ShareID), avoidsTCX: avoidsTCX}
	return ifindex, err
}

// Reset closes all buckets, and restores the programs and the table. Call it in the
// network namespace of Open.
func (f *Filter) Reset() error {
	f.programsMu.Lock()
	defer f.programsMu.Unlock()
	f.untaggedCount = nil
	if f.isOnlyTableDamaged() {
		// The programs stay, because clients would wait for as long as the kernel verifies new ones.
		f.lease.revoke()
		return errors.Join(f.Apply(nft.Desired{}), f.companionTable.Reset())
	}
	return errors.Join(f.reinstallPrograms(nil), f.companionTable.Reset())
}

// isOnlyTableDamaged reports whether the table is known to differ while the programs are known to be
// in order, as after a firewall's reload.
func (f *Filter) isOnlyTableDamaged() bool {
	if f.maps == nil {
		return false
	}
	if isIntact, err := f.companionTable.Verify(); isIntact || err != nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, a := range f.attachmentByInterface {
		device, err := f.netlinkHandle.LinkByName(name)
		if err != nil || device.Attrs().Index != a.device.Attrs().Index {
			return false
		}
	}
	isIntact, err := f.isIntactLocked()
	return isIntact && err == nil
}

// Replan is Reset with another plan, which must have the same number of buckets. After
// nft.ErrUnknown all buckets stay closed until a Reset succeeds. After any other error nothing
// has changed.
func (f *Filter) Replan(p partition.Plan) error {
	f.programsMu.Lock()
	defer f.programsMu.Unlock()
	f.untaggedCount = nil
	tableErr := f.companionTable.Replan(p)
	if tableErr != nil && !errors.Is(tableErr, nft.ErrUnknown) {
		return tableErr
	}
	if err := f.reinstallPrograms(&p); err != nil {
		return fmt.Errorf("%w: %w", nft.ErrUnknown, err)
	}
	return tableErr
}

// Arm records that heartbeat n is being sent, like [nft.Filter.Arm]. It does not notice a
// missing program; Verify does.
func (f *Filter) Arm(n uint64) error { return f.errOrTableGone(f.lease.arm(n)) }

// errOrTableGone returns err if that is not nil. Otherwise it returns nft.ErrGone if the
// companion's nftables table is missing, and nil if it is not.
func (f *Filter) errOrTableGone(err error) error {
	if err == nil && f.companionTable.Gone() {
		return nft.ErrGone
	}
	return err
}

// Confirm renews the lease if heartbeat n is still armed, like [nft.Filter.Confirm].
func (f *Filter) Confirm(n uint64) error { return f.lease.confirm(n) }

// ArmShort is like Arm, but for a lease of any duration up to Config.Lease; see
// [nft.Filter.ArmShort].
func (f *Filter) ArmShort(n uint64, lease time.Duration) error {
	return f.errOrTableGone(f.lease.armFor(n, min(lease, f.lease.duration)))
}

// ConfirmShort is the same as Confirm. It ignores the duration, because ArmShort has stored
// that with the heartbeat.
func (f *Filter) ConfirmShort(n uint64, _ time.Duration) error { return f.Confirm(n) }

// Renewable always returns nil, because a renewal is only a store to memory.
func (f *Filter) Renewable() error { return nil }

// Apply makes the program admit d while the lease lives. It waits for no transaction of
// nftables. The error is nft.ErrGone if the last Reset or Replan could not attach.
func (f *Filter) Apply(d nft.Desired) error {
	f.bucketsMu.Lock()
	defer f.bucketsMu.Unlock()
	switch {
	case !d.Rest.Contains(d.Open):
		return errors.New("bpf: every bucket of Open must be in Rest, too")
	case !partition.FullSet(f.cfg.Plan.Buckets).Contains(d.Rest):
		return fmt.Errorf("bpf: bucket beyond the last, %d", f.cfg.Plan.Buckets-1)
	case !f.isAttached: // a program of an older plan may still run
		return fmt.Errorf("bpf: the program is not attached: %w", nft.ErrGone)
	}
	f.appliedBuckets = d
	f.maps.shared.storeBuckets(d)
	return nil
}

// Settle keeps the buckets' unknown connections from being reset for the next d; see
// [nft.Filter.Settle].
func (f *Filter) Settle(buckets *partition.Set, d time.Duration) error {
	return f.companionTable.Settle(buckets, d)
}

// Verify reports whether the programs, the buckets and the table are as Reset and Apply
// left them. If not, call Reset.
func (f *Filter) Verify() (bool, error) {
	if ok, err := f.verify(); ok || err != nil {
		return ok, err
	}
	// Reset and Replan close the share for a while. Look again when they are done.
	f.programsMu.Lock()
	defer f.programsMu.Unlock()
	return f.verify()
}

func (f *Filter) verify() (bool, error) {
	if ok, err := f.companionTable.Verify(); !ok {
		return false, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.isIntactLocked()
}

func (f *Filter) isIntactLocked() (bool, error) {
	for _, p := range f.attachmentByInterface {
		if ok, err := p.isIntact(); !ok {
			return false, err
		}
	}
	f.bucketsMu.Lock()
	applied := f.isAttached && f.maps.shared.loadBuckets() == f.appliedBuckets
	f.bucketsMu.Unlock()
	return applied && f.planChangeStage.isIntact(), nil
}

// Preceded reports whether another tool's program or filter may run before ours. Its verdict
// can hide frames from our program, and such frames are not admitted. shares is the most
// Filters that an interface may have. Call Preceded in the network namespace of Open.
func (f *Filter) Preceded(shares int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.attachmentByInterface {
		if p.isPrecededByOtherTool(shares) {
			return true
		}
	}
	return false
}

// Stats is like [nft.Filter.Stats]. A dropped datagram counts once for each fragment, and
// Pieces counts the fragments that end before the deciding fields.
func (f *Filter) Stats() (nft.Stats, error) {
	s, err := f.companionTable.Stats()
	if err != nil {
		return s, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.maps == nil {
		return s, errClosed
	}
	f.bucketsMu.Lock()
	held := f.maps.shared.loadBuckets()
	f.bucketsMu.Unlock()
	s.Open = held.Open
	s.Rest = held.Rest
	s.OwnSender = f.maps.shared.lastOwnMACSender(f.lease.now())
	f.lease.fillStats(&s)
	if s.Intact {
		s.Intact, err = f.isIntactLocked()
	}
	err = errors.Join(err, f.maps.addPacketTotalsTo(&s))
	return s, err
}

// Buckets returns the packet counters of each bucket.
func (f *Filter) Buckets() ([]nft.BucketStats, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.maps == nil {
		return nil, errClosed
	}
	return f.maps.readBucketStats()
}

// Close ends the lease, and removes the programs and the table. It may be called twice.
func (f *Filter) Close() error { return errors.Join(f.removePrograms(), f.companionTable.Close()) }

// CloseButKeepTable is Close, but leaves the table, which admits nothing without the programs.
// nft.Open replaces it in one transaction, so no packet passes unfiltered in between.
func (f *Filter) CloseButKeepTable() error {
	return errors.Join(f.removePrograms(), nft.AbandonCompanion(f.companionTable))
}

func (f *Filter) removePrograms() (err error) {
	f.programsMu.Lock()
	defer f.programsMu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.maps != nil {
		f.closeBuckets()
		f.lease.close()
		f.planChangeStage.close()
		f.routeWriter.close()
		err = f.maps.close()
	}
	for _, p := range f.attachmentByInterface {
		err = errors.Join(err, p.detach())
	}
	if f.netlinkHandle != nil {
		f.netlinkHandle.Close()
	}
	f.maps = nil
	f.attachmentByInterface = nil
	f.netlinkHandle = nil
	return err
}
