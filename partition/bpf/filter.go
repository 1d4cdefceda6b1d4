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

	"saru/partition"
	"saru/partition/nft"
)

// Options are the choices that only this backend has.
type Options struct {
	// XDP drops other directors' packets in the driver. An interface takes one XDP
	// program. Many drivers take the link down for a moment at Open and at Close.
	XDP bool

	// Late makes the program run after a forward.Relabeler.
	Late bool
}

var errClosed = fmt.Errorf("bpf: %w", os.ErrClosed)

// A Filter holds the programs of one share, and their lease. Its methods are safe for
// concurrent use. Arm, Confirm and Apply do not wait for the other methods' system calls.
type Filter struct {
	options   Options
	companion nft.Companion
	lease     lease
	// namespace identifies the network namespace of Open.
	namespace string
	cfg       nft.Config
	staging   stageState

	// programsMu serialises everything that replaces or removes the programs. It is taken
	// before mu.
	programsMu sync.Mutex
	change     *partition.Change
	// stageSlot is the index of the change's stage in the shared memory.
	stageSlot uint8

	mu sync.Mutex
	// maps is nil once the Filter is closed. It is written only while both locks are held.
	maps        *persistentMaps
	routeHandle *netlink.Handle
	// attachments is keyed by interface name.
	attachments map[string]*attachment

	// bucketsMu is the only lock that Apply needs. It is taken last, and is never held across
	// a system call.
	bucketsMu sync.Mutex
	// attached is set if all interfaces have the programs for change.
	attached bool
	applied  nft.Desired
}

// Open attaches the programs with all buckets closed, and replaces programs that a crash left.
// If it fails, it leaves nothing in the kernel.
func Open(cfg nft.Config, o Options) (_ *Filter, err error) {
	switch {
	case cfg.Queues != nil:
		return nil, errors.New("bpf: the program judges, not queues")
	case cfg.Own && (o.XDP || cfg.Inside != nil):
		return nil, errors.New("bpf: XDP and LVS-NAT need a shared MAC")
	}
	f := &Filter{cfg: cfg, options: o, lease: lease{length: cfg.Lease}, attachments: map[string]*attachment{}}
	if f.lease.now, err = bootClock(); err != nil {
		return nil, err
	}
	if f.namespace, err = namespace(); err != nil {
		return nil, fmt.Errorf("bpf: %w", err)
	}
	// The companion comes first: it checks cfg, and locks out a second daemon.
	if f.companion, err = nft.OpenCompanion(cfg); err != nil {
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
	f.lease.deadline = &f.maps.share.leaseEnd
	if f.routeHandle, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		return nil, fmt.Errorf("bpf: open a netlink socket: %w", err)
	}
	if err := f.install(&cfg.Plan); err != nil {
		return nil, err
	}
	return f, nil
}

func namespace() (string, error) { return os.Readlink("/proc/thread-self/ns/net") }

// install closes all buckets and replaces the programs. If next is nil, the plan stays. The
// caller holds programsMu.
func (f *Filter) install(next *partition.Plan) error {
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
	f.staging.restore()
	loaded, err := f.load(f.change, f.stageSlot)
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
	f.attached, f.applied = false, nft.Desired{}
	f.maps.share.storeBuckets(f.applied)
}

// load looks up the interfaces, and loads the programs for them into the kernel.
func (f *Filter) load(c *partition.Change, slot uint8) (*ebpf.Collection, error) {
	// A link names its interface by index, in the namespace of the calling thread.
	if here, _ := namespace(); here != f.namespace {
		return nil, errors.New("bpf: called outside the filter's network namespace")
	}
	inside, err := f.resolveInterface(f.cfg.Interface)
	if err == nil && f.cfg.Inside != nil {
		inside, err = f.resolveInterface(f.cfg.Inside.Interface)
	}
	if err != nil {
		return nil, err
	}
	return loadPrograms(f.maps, c, slot, lanConstants(&f.cfg, inside, f.companion.Pass()), f.options.XDP)
}

// attach replaces the programs on all interfaces. If it fails, it closes all buckets.
func (f *Filter) attach(loaded *ebpf.Collection) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.attachments {
		if err := p.attach(loaded.Programs); err != nil {
			f.closeBuckets()
			return err
		}
	}
	f.bucketsMu.Lock()
	defer f.bucketsMu.Unlock()
	f.attached = true
	return nil
}

// resolveInterface makes f.attachments[name] refer to the interface that has this name now.
func (f *Filter) resolveInterface(name string) (ifindex int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	device, err := f.routeHandle.LinkByName(name)
	if err != nil {
		return 0, fmt.Errorf("bpf: interface %q: %w", name, err)
	}
	ifindex = device.Attrs().Index
	if old := f.attachments[name]; old != nil {
		if old.device.Attrs().Index == ifindex {
			return ifindex, nil
		}
		err = old.detach()
	}
	place := earlyClsact
	if f.options.Late {
		place = lateClsact
	}
	f.attachments[name] = &attachment{device: device, clsact: place.FilterOn(f.routeHandle, device, f.cfg.ShareID), late: f.options.Late}
	return ifindex, err
}

// Reset closes all buckets, and installs the programs and the table again. Call it in the
// network namespace of Open.
func (f *Filter) Reset() error {
	f.programsMu.Lock()
	defer f.programsMu.Unlock()
	return errors.Join(f.install(nil), f.companion.Reset())
}

// Replan is Reset with another plan, which must have the same number of buckets. After
// nft.ErrUnknown all buckets stay closed until a Reset succeeds. After any other error nothing
// has changed.
func (f *Filter) Replan(p partition.Plan) error {
	f.programsMu.Lock()
	defer f.programsMu.Unlock()
	tableErr := f.companion.Replan(p)
	if tableErr != nil && !errors.Is(tableErr, nft.ErrUnknown) {
		return tableErr
	}
	if err := f.install(&p); err != nil {
		return fmt.Errorf("%w: %w", nft.ErrUnknown, err)
	}
	return tableErr
}

// Arm is like [nft.Filter.Arm]. It does not notice a missing program; Verify does.
func (f *Filter) Arm(n uint64) error { return f.orTableGone(f.lease.arm(n)) }

// orTableGone returns err unless it is nil. It then returns nft.ErrGone if the companion's
// table is missing.
func (f *Filter) orTableGone(err error) error {
	if err == nil && f.companion.Gone() {
		return nft.ErrGone
	}
	return err
}

// Confirm is like [nft.Filter.Confirm].
func (f *Filter) Confirm(n uint64) error { return f.lease.confirm(n) }

// ArmShort is [nft.Filter.ArmShort], for any length up to Config.Lease.
func (f *Filter) ArmShort(n uint64, lease time.Duration) error {
	return f.orTableGone(f.lease.armFor(n, min(lease, f.lease.length)))
}

// ConfirmShort is Confirm: the heartbeat was armed with its length.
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
	case !f.attached: // a program of an older plan may still run
		return fmt.Errorf("bpf: the program is not attached: %w", nft.ErrGone)
	}
	f.applied = d
	f.maps.share.storeBuckets(d)
	return nil
}

// Settle is like [nft.Filter.Settle].
func (f *Filter) Settle(buckets *partition.Set, d time.Duration) error {
	return f.companion.Settle(buckets, d)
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
	if ok, err := f.companion.Verify(); !ok {
		return false, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.isIntactLocked()
}

func (f *Filter) isIntactLocked() (bool, error) {
	for _, p := range f.attachments {
		if ok, err := p.isIntact(); !ok {
			return false, err
		}
	}
	f.bucketsMu.Lock()
	applied := f.attached && f.maps.share.loadBuckets() == f.applied
	f.bucketsMu.Unlock()
	return applied && f.staging.isIntact(), nil
}

// Preceded reports whether another tool's program or filter may run before ours. Its verdict
// can hide frames from our program, and such frames are not admitted. shares is the most
// Filters that an interface may have. Call Preceded in the network namespace of Open.
func (f *Filter) Preceded(shares int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.attachments {
		if p.isPreceded(shares) {
			return true
		}
	}
	return false
}

// Stats is like [nft.Filter.Stats]. A dropped datagram counts once for each fragment, and
// Pieces counts the fragments that end before the deciding fields.
func (f *Filter) Stats() (nft.Stats, error) {
	s, err := f.companion.Stats()
	if err != nil {
		return s, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.maps == nil {
		return s, errClosed
	}
	f.bucketsMu.Lock()
	held := f.maps.share.loadBuckets()
	f.bucketsMu.Unlock()
	s.Open, s.Rest, s.OwnSender = held.Open, held.Rest, f.maps.share.lastOwnSender(f.lease.now())
	f.lease.fillStats(&s)
	if s.Intact {
		s.Intact, err = f.isIntactLocked()
	}
	err = errors.Join(err, f.maps.addCounts(&s))
	return s, err
}

// Buckets is like [nft.Filter.Buckets].
func (f *Filter) Buckets() ([]nft.BucketStats, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.maps == nil {
		return nil, errClosed
	}
	return f.maps.readBucketStats()
}

// Close ends the lease, and removes the programs and the table. It may be called twice.
func (f *Filter) Close() (err error) {
	f.programsMu.Lock()
	defer f.programsMu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.maps != nil {
		f.closeBuckets()
		f.lease.close()
		f.staging.close()
		err = f.maps.close()
	}
	for _, p := range f.attachments {
		err = errors.Join(err, p.detach())
	}
	if f.routeHandle != nil {
		f.routeHandle.Close()
	}
	f.maps, f.attachments, f.routeHandle = nil, nil, nil
	return errors.Join(err, f.companion.Close())
}
