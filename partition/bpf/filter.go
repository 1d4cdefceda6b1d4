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

	// Late runs the program behind a forward.Relabeler.
	Late bool
}

var errClosed = fmt.Errorf("bpf: %w", os.ErrClosed)

// A Filter is the programs of one share, and their lease. Its methods may be called from
// several goroutines. Arm, Confirm and Apply do not wait while the others talk to the kernel.
type Filter struct {
	options   Options
	companion nft.Companion
	lease     lease
	namespace string // of the network, as namespace returns it
	cfg       nft.Config
	staging   staging

	// replacing serialises all that replaces or removes the programs. It comes before mu.
	replacing sync.Mutex
	change    *partition.Change
	slot      uint8 // of the change's stage in the share

	mu      sync.Mutex
	state   *state // nil when closed; written under both locks
	routing *netlink.Handle
	ports   map[string]*port // by interface name

	// holding is all that Apply needs. It comes last, and is never held across a system call.
	holding  sync.Mutex
	attached bool // all ports have the programs of change
	applied  nft.Desired
}

// Open attaches the programs, closed, and replaces those that a crash left. If it fails,
// it leaves nothing in the kernel.
func Open(cfg nft.Config, o Options) (_ *Filter, err error) {
	switch {
	case cfg.Queues != nil:
		return nil, errors.New("bpf: the program judges, not queues")
	case cfg.Own && (o.XDP || cfg.Inside != nil):
		return nil, errors.New("bpf: XDP and LVS-NAT need a shared MAC")
	}
	f := &Filter{cfg: cfg, options: o, lease: lease{length: cfg.Lease}, ports: map[string]*port{}}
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
	if f.state, err = newState(cfg.Plan.Buckets); err != nil {
		return nil, err
	}
	f.lease.end = &f.state.share.leaseEnd
	if f.routing, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		return nil, fmt.Errorf("bpf: open a netlink socket: %w", err)
	}
	if err := f.install(&cfg.Plan); err != nil {
		return nil, err
	}
	return f, nil
}

func namespace() (string, error) { return os.Readlink("/proc/thread-self/ns/net") }

// install closes the share and replaces the programs. A nil next keeps the plan.
// The caller holds replacing.
func (f *Filter) install(next *partition.Plan) error {
	if f.state == nil {
		return errClosed
	}
	f.shut()
	if next != nil {
		d, err := partition.NewDivider(*next)
		if err != nil {
			return fmt.Errorf("bpf: %w", err)
		}
		f.begin(d.IdentityChange())
	}
	f.staging.restore()
	loaded, err := f.load(f.change, f.slot)
	if err != nil {
		return err
	}
	defer loaded.Close() // the kernel keeps what is attached
	return f.attach(loaded)
}

// shut closes the share until programs are attached again.
func (f *Filter) shut() {
	f.holding.Lock()
	defer f.holding.Unlock()
	f.lease.revoke()
	f.attached, f.applied = false, nft.Desired{}
	f.state.share.set(f.applied)
}

// load finds the ports, and returns verified programs for them.
func (f *Filter) load(c *partition.Change, slot uint8) (*ebpf.Collection, error) {
	// A link names its interface by index, in the namespace of the calling thread.
	if here, _ := namespace(); here != f.namespace {
		return nil, errors.New("bpf: called outside the filter's network namespace")
	}
	inside, err := f.findPort(f.cfg.Interface)
	if err == nil && f.cfg.Inside != nil {
		inside, err = f.findPort(f.cfg.Inside.Interface)
	}
	if err != nil {
		return nil, err
	}
	return load(f.state, c, slot, lanOf(&f.cfg, inside, f.companion.Pass()), f.options.XDP)
}

// attach replaces the programs of all ports. If it fails, it closes the share.
func (f *Filter) attach(loaded *ebpf.Collection) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.ports {
		if err := p.attach(loaded.Programs); err != nil {
			f.shut()
			return err
		}
	}
	f.holding.Lock()
	defer f.holding.Unlock()
	f.attached = true
	return nil
}

// findPort makes f.ports[name] the interface that has this name now.
func (f *Filter) findPort(name string) (ifindex int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	device, err := f.routing.LinkByName(name)
	if err != nil {
		return 0, fmt.Errorf("bpf: interface %q: %w", name, err)
	}
	ifindex = device.Attrs().Index
	if old := f.ports[name]; old != nil {
		if old.device.Attrs().Index == ifindex {
			return ifindex, nil
		}
		err = old.detach()
	}
	place := legacy
	if f.options.Late {
		place = late
	}
	f.ports[name] = &port{device: device, clsact: place.On(f.routing, device, f.cfg.ShareID), late: f.options.Late}
	return ifindex, err
}

// Reset closes the share, and puts the programs and the table in place again. Call it in
// the network namespace of Open.
func (f *Filter) Reset() error {
	f.replacing.Lock()
	defer f.replacing.Unlock()
	return errors.Join(f.install(nil), f.companion.Reset())
}

// Replan is Reset with another plan of as many buckets. After nft.ErrUnknown the share is
// closed until a Reset succeeds. After any other error nothing has changed.
func (f *Filter) Replan(p partition.Plan) error {
	f.replacing.Lock()
	defer f.replacing.Unlock()
	tableErr := f.companion.Replan(p)
	if tableErr != nil && !errors.Is(tableErr, nft.ErrUnknown) {
		return tableErr
	}
	if err := f.install(&p); err != nil {
		return fmt.Errorf("%w: %w", nft.ErrUnknown, err)
	}
	return tableErr
}

// Arm is that of nft.Filter. It does not notice a missing program; Verify does.
func (f *Filter) Arm(n uint64) error { return f.checked(f.lease.arm(n)) }

// checked returns the result of arming, or nft.ErrGone if the table is gone.
func (f *Filter) checked(err error) error {
	if err == nil && f.companion.Gone() {
		return nft.ErrGone
	}
	return err
}

// Confirm is that of nft.Filter.
func (f *Filter) Confirm(n uint64) error { return f.lease.confirm(n) }

// Renewable returns nil: a renewal is a store to memory.
func (f *Filter) Renewable() error { return nil }

// Apply makes the program admit d while the lease lives. It waits for no transaction of
// nftables. The error is nft.ErrGone if the last Reset or Replan could not attach.
func (f *Filter) Apply(d nft.Desired) error {
	f.holding.Lock()
	defer f.holding.Unlock()
	switch {
	case !d.Rest.Contains(d.Open):
		return errors.New("bpf: every bucket of Open must be in Rest, too")
	case !partition.FullSet(f.cfg.Plan.Buckets).Contains(d.Rest):
		return fmt.Errorf("bpf: bucket beyond the last, %d", f.cfg.Plan.Buckets-1)
	case !f.attached: // a program of an older plan may still run
		return fmt.Errorf("bpf: the program is not attached: %w", nft.ErrGone)
	}
	f.applied = d
	f.state.share.set(d)
	return nil
}

// Settle is that of nft.Filter.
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
	f.replacing.Lock()
	defer f.replacing.Unlock()
	return f.verify()
}

func (f *Filter) verify() (bool, error) {
	if ok, err := f.companion.Verify(); !ok {
		return false, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.intactLocked()
}

func (f *Filter) intactLocked() (bool, error) {
	for _, p := range f.ports {
		if ok, err := p.intact(); !ok {
			return false, err
		}
	}
	f.holding.Lock()
	applied := f.attached && f.state.share.get() == f.applied
	f.holding.Unlock()
	return applied && f.staging.intact(), nil
}

// Preceded reports whether another tool's program or filter may run before ours. Its
// verdict can hide frames, which are then not admitted. shares is the most Filters
// that an interface may have. Call it in the network namespace of Open.
func (f *Filter) Preceded(shares int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.ports {
		if p.preceded(shares) {
			return true
		}
	}
	return false
}

// Stats is that of nft.Filter. A refused datagram counts once for each fragment, and
// Pieces are fragments that end before the deciding fields.
func (f *Filter) Stats() (nft.Stats, error) {
	s, err := f.companion.Stats()
	if err != nil {
		return s, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state == nil {
		return s, errClosed
	}
	f.holding.Lock()
	held := f.state.share.get()
	f.holding.Unlock()
	s.Open, s.Rest, s.OwnSender = held.Open, held.Rest, f.state.share.lastOwnSender(f.lease.now())
	f.lease.report(&s)
	if s.Intact {
		s.Intact, err = f.intactLocked()
	}
	err = errors.Join(err, f.state.addCounts(&s))
	return s, err
}

// Buckets is that of nft.Filter.
func (f *Filter) Buckets() ([]nft.BucketStats, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state == nil {
		return nil, errClosed
	}
	return f.state.buckets()
}

// Close ends the lease, and removes the programs and the table. It may be called twice.
func (f *Filter) Close() (err error) {
	f.replacing.Lock()
	defer f.replacing.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state != nil {
		f.shut()
		f.lease.close()
		f.staging.close()
		err = f.state.close()
	}
	for _, p := range f.ports {
		err = errors.Join(err, p.detach())
	}
	if f.routing != nil {
		f.routing.Close()
	}
	f.state, f.ports, f.routing = nil, nil, nil
	return errors.Join(err, f.companion.Close())
}
