package filter

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/mode/fastpath"
	"saru/internal/saru/mode/meter"
	"saru/internal/saru/settings"
	"saru/partition"
	"saru/partition/nft"
)

// ErrNoBuckets refuses the requests about buckets in mode spread.
var ErrNoBuckets = errors.New(`mode "spread" divides addresses instead of buckets; 'saru status' shows which director has each`)

// None is the Backend of mode spread, which admits every packet, and only counts them.
type None struct {
	settings *settings.Live
	fast     *fastpath.Manager
	mu       sync.Mutex
	counter  meter.PacketCounter
}

// OpenNone starts to count. fast may be nil.
func OpenNone(log *slog.Logger, live *settings.Live, fast *fastpath.Manager) (Backend, error) {
	counter, err := meter.Open(log, live.Start)
	if err != nil {
		return nil, err
	}
	return &None{settings: live, fast: fast, counter: counter}, nil
}

// Stats has only the count of the accepted packets.
func (n *None) Stats() (nft.Stats, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	counts, _, err := n.counter.Read(n.settings.VIPs(), false)
	// The fast path takes its packets away before the counter sees them.
	st := nft.Stats{Accepted: n.fast.ReadStats().Packets, Intact: true}
	for _, count := range counts {
		st.Accepted += count
	}
	return st, err
}

// KeepCounting reads the counter until ctx ends. Only then does a busy one get out of the packets' way.
func (n *None) KeepCounting(ctx context.Context) error {
	for task.AwaitNextPeriod(ctx, time.Second) {
		_, _ = n.Stats() // The status reports an error.
	}
	return nil
}

// Close ends the counting.
func (n *None) Close() error { return n.counter.Close() }

// Buckets returns ErrNoBuckets.
func (*None) Buckets() ([]nft.BucketStats, error) { return nil, ErrNoBuckets }

func (*None) Arm(uint64) error                           { return nil }
func (*None) Confirm(uint64) error                       { return nil }
func (*None) ArmShort(uint64, time.Duration) error       { return nil }
func (*None) ConfirmShort(uint64, time.Duration) error   { return nil }
func (*None) Apply(nft.Desired) error                    { return nil }
func (*None) Settle(*partition.Set, time.Duration) error { return nil }
func (*None) Verify() (bool, error)                      { return true, nil }
func (*None) Reset() error                               { return nil }
func (*None) Replan(partition.Plan) error                { return nil }
func (*None) Prepare(_, _ partition.Plan) error          { return nil }
func (*None) Enter(partition.Stage) error                { return nil }
