package queue

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/partition"
	"saru/partition/nft"
)

// firstQueueNumber is the number of the first queue of share 0. Each share has queuesPerShare
// numbers.
const (
	firstQueueNumber = 0x5300
	queuesPerShare   = 32
	// One of a share's queue numbers is reserved for this host's resets; see
	// unknownConnDecider.
	maxQueues = queuesPerShare - 1
)

// maxReadAttempts is how often Apply reads the table before it counts as unreadable.
const maxReadAttempts = 5

// A Filter is like nft.Filter, but decides packets in user space. Nothing is accepted unless
// Run is running.
type Filter struct {
	table *nft.Filter
	// tablePlan is the plan that table has. Only its addresses are kept current.
	tablePlan  partition.Plan
	share      *shareState
	allBuckets partition.Set
	readers    []*reader
	queues     nft.Queues
	// queueStatsFile is /proc/net/netfilter/nfnetlink_queue, which has the kernel's statistics.
	queueStatsFile *os.File
	ready          chan struct{}
}

// Open installs the closed table, and binds one queue for each CPU.
func Open(cfg nft.Config) (_ *Filter, err error) {
	divider, err := partition.NewDivider(cfg.Plan)
	if err != nil {
		return nil, fmt.Errorf("queue: %w", err)
	}
	f := &Filter{
		share: newShareState(divider), tablePlan: divider.Plan, allBuckets: partition.FullSet(divider.Buckets), ready: make(chan struct{}),
		queues: nft.Queues{First: uint16(firstQueueNumber + queuesPerShare*cfg.ShareID), N: uint16(min(runtime.NumCPU(), maxQueues))},
	}
	cfg.Queues, f.share.isLocal = &f.queues, cfg.Local
	if f.table, err = nft.Open(cfg); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
		}
	}()
	for i := range f.queues.N {
		if err = f.addReader(f.queues.First+i, &bucketDecider{shareState: f.share}); err != nil {
			return nil, err
		}
	}
	if err = f.addReader(f.queues.First+f.queues.N, &unknownConnDecider{bucketDecider{shareState: f.share}}); err != nil {
		return nil, err
	}
	// The file exists once binding a queue has loaded the module. It shows the
	// namespace in which it was opened.
	if f.queueStatsFile, err = os.Open("/proc/thread-self/net/netfilter/nfnetlink_queue"); err != nil {
		return nil, fmt.Errorf("queue: this kernel has no nfnetlink_queue: %w", err)
	}
	return f, nil
}

func (f *Filter) addReader(queue uint16, d decider) error {
	r, err := newReader(queue, d, &f.share.counters)
	if err == nil {
		f.readers = append(f.readers, r)
	}
	return err
}

// Run gives verdicts on packets until ctx ends.
func (f *Filter) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	listening := make(chan struct{}, len(f.readers))
	for _, r := range f.readers {
		g.Go(func() error { return r.run(ctx, func() { listening <- struct{}{} }) })
	}
	g.Go(func() error {
		for range f.readers {
			select {
			case <-listening:
			case <-ctx.Done():
				return nil
			}
		}
		close(f.ready)
		return nil
	})
	return g.Wait()
}

// Ready is closed once all queues have a reader.
func (f *Filter) Ready() <-chan struct{} { return f.ready }

func (f *Filter) String() string { return "queues" }

// Arm records in the kernel that heartbeat n is being sent; see [nft.Filter.Arm]. The nftables
// table holds the lease.
func (f *Filter) Arm(n uint64) error { return f.table.Arm(n) }

// Confirm renews the lease if heartbeat n is still armed; see [nft.Filter.Confirm].
func (f *Filter) Confirm(n uint64) error { return f.table.Confirm(n) }

// ArmShort is like Arm, for a shorter lease; see [nft.Filter.ArmShort].
func (f *Filter) ArmShort(n uint64, lease time.Duration) error { return f.table.ArmShort(n, lease) }

// ConfirmShort is like Confirm, for a heartbeat that was armed with ArmShort.
func (f *Filter) ConfirmShort(n uint64, lease time.Duration) error {
	return f.table.ConfirmShort(n, lease)
}

// Apply sets the buckets to accept while the lease is live. After it returns, no packet is
// accepted because of the old buckets. It waits for pending verdicts, but not for other
// programs' transactions. It fails with nft.ErrGone, or with nft.ErrUnknown if the table is
// unreadable. After either error all buckets are closed.
func (f *Filter) Apply(d nft.Desired) error {
	if !d.Rest.Contains(d.Open) {
		return errors.New("queue: every bucket of Open must be in Rest, too")
	}
	if !f.allBuckets.Contains(d.Rest) {
		return fmt.Errorf("queue: bucket beyond the last, %d", f.allBuckets.Len()-1)
	}
	f.share.applyBuckets(d)
	// Reading the table never blocks. It may fail for lack of memory, or during another
	// program's change.
	var err error
	for range maxReadAttempts {
		if _, err = f.table.Stats(); err == nil || errors.Is(err, nft.ErrGone) {
			break
		}
	}
	return f.share.closeBucketsOnError(err)
}

// Settle keeps the buckets' unknown connections from being reset for the next d; see
// [nft.Filter.Settle].
func (f *Filter) Settle(buckets *partition.Set, d time.Duration) error {
	f.share.setSettlingUntil(buckets, time.Now().Add(d))
	return nil
}

// Renewable returns why the datagrams that renew the lease cannot be sent, or nil.
func (f *Filter) Renewable() error { return f.table.Renewable() }

// Verify reports whether no other program has changed the nftables table; see
// [nft.Filter.Verify].
func (f *Filter) Verify() (bool, error) { return f.table.Verify() }

// Reset closes all buckets, and replaces the table. The kernel drops the queued
// packets.
func (f *Filter) Reset() error {
	f.share.applyBuckets(nft.Desired{})
	return f.table.Reset()
}

// Replan closes all buckets, and changes how flows are divided. If it fails, the old
// plan stays.
func (f *Filter) Replan(p partition.Plan) error {
	divider, err := partition.NewDivider(p)
	if err != nil {
		return fmt.Errorf("queue: %w", err)
	}
	f.share.applyBuckets(nft.Desired{})
	if err = f.table.Replan(p); err == nil {
		f.share.replacePlan(divider)
		f.tablePlan = divider.Plan
	}
	return err
}

// Prepare begins a change of the plan, like nft.Filter.Prepare. It needs no nftables
// transaction unless the addresses change, since only user space knows the services.
func (f *Filter) Prepare(from, to partition.Plan) error {
	s := f.share
	s.mu.RLock()
	last, stage := s.change, s.stage
	s.mu.RUnlock()
	// Building the change is too slow to do under s.mu, because packets wait for that lock.
	next, err := last.Next(stage, from, to)
	if err != nil {
		return fmt.Errorf("queue: %w", err)
	}
	if vips := next.From.VIPs; !slices.Equal(vips, f.tablePlan.VIPs) {
		p := f.tablePlan.WithVIPs(vips)
		if err := f.table.Prepare(p, p); err != nil {
			return err
		}
		f.tablePlan = p
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.change != last || s.stage != stage {
		return fmt.Errorf("queue: the stage %q began while a change was prepared", s.stage)
	}
	s.change, s.stage = next, partition.Prepared
	return nil
}

// Enter advances the prepared change of the plan to the given stage, like nft.Filter.Enter. It
// waits for pending verdicts, as Apply does.
func (f *Filter) Enter(stage partition.Stage) error {
	f.share.mu.Lock()
	defer f.share.mu.Unlock()
	f.share.stage = stage
	return nil
}

// Close removes the table, and releases the queues. It may be called twice, but not
// during Run.
func (f *Filter) Close() error {
	f.share.applyBuckets(nft.Desired{})
	var errs []error
	if f.table != nil {
		errs = append(errs, f.table.Close())
	}
	for _, r := range f.readers {
		errs = append(errs, r.close())
	}
	f.readers = nil
	if f.queueStatsFile != nil {
		errs = append(errs, f.queueStatsFile.Close())
		f.queueStatsFile = nil
	}
	return errors.Join(errs...)
}
