package saru

import (
	"errors"
	"log/slog"
	"slices"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
	"saru/partition"
	"saru/partition/bpf"
	"saru/partition/nft"
	"saru/partition/queue"
)

// A filterBackend is the kernel packet filter that admits only this director's buckets, as
// implemented by package nft, bpf or queue.
type filterBackend interface {
	Arm(n uint64) error
	Confirm(n uint64) error
	Apply(d nft.Desired) error
	Settle(b *partition.Set, d time.Duration) error
	Verify() (bool, error)
	Reset() error
	Replan(p partition.Plan) error
	Prepare(from, to partition.Plan) error
	Enter(s partition.Stage) error
	Stats() (nft.Stats, error)
	Buckets() ([]nft.BucketStats, error)
	Close() error
}

// openFilter installs the packet filter that share.backend selects. The filter admits no
// packet at first. fast may be nil.
func openFilter(log *slog.Logger, events *eventlog.Log, s *settings.Share, cfg nft.Config, fast *fastPath) (filterBackend, error) {
	options := bpf.Options{XDP: s.UsesXDP, Late: s.Mode.RewritesDestinationMAC()}
	fast.addToFilter(&options)
	if preflight.RunsWithoutRelabeler(s) {
		log.Warn("bpf(2) is not permitted, so nftables alone enforces the lease; while the ruleset is flushed, nothing does")
		cfg.MAC = s.MAC
		cfg.Own = true
		cfg.Relabeled = false
	}
	var f filterBackend
	var err error
	switch s.Backend {
	case settings.BackendNfqueue:
		f, err = queue.Open(cfg)
	case settings.BackendBPF:
		f, err = bpf.Open(cfg, options)
		if errors.Is(err, bpf.ErrXDP) && !s.UsesXDP {
			// Only the fast path has asked for XDP, and it works without.
			log.Warn("the fast path cannot use XDP", "err", err)
			options.XDP = false
			f, err = bpf.Open(cfg, options)
		}
	case settings.BackendAuto:
		f, err = openAutoBackend(log, events, cfg, options)
	default:
		f, err = nft.Open(cfg)
	}
	if err != nil {
		// Do not return f: it holds a typed nil pointer, which would not compare equal to nil.
		return nil, err
	}
	fast.setFilter(f, options)
	if bpfFilterOf(f) == nil {
		removeLeftoverPrograms(log, s.ID)
	}
	return f, nil
}

// bpfFilterOf returns the BPF backend that b uses now, or nil.
func bpfFilterOf(b filterBackend) *bpf.Filter {
	if auto, is := b.(*autoBackend); is {
		b = auto.choice.Load().leasedBackend
	}
	f, _ := b.(*bpf.Filter)
	return f
}

// removeLeftoverPrograms removes the BPF programs that a crash left for a share which now has
// another backend. They have no lease, and would drop all of its packets.
func removeLeftoverPrograms(log *slog.Logger, shareID int) {
	isNeeded := func(_ string, share int) bool { return share != shareID }
	early, earlyErr := bpf.Tidy(isNeeded)
	late, lateErr := bpf.TidyLate(isNeeded)
	if removed := slices.Concat(early, late); len(removed) > 0 {
		log.Info("removed kernel state left by an earlier run", "removed", removed)
	}
	if err := errors.Join(earlyErr, lateErr); err != nil {
		log.Warn("cannot remove kernel state left by an earlier run", "err", err)
	}
}

// adaptBackend wraps b in the interface engine.Filter. name is the value of share.backend. The
// director has ownerNetwork, unless that is nil, for as long as any bucket is admitted. The engine
// waits for that, and only then announces the addresses or reports the new role.
func adaptBackend(b filterBackend, name string, ownerNetwork *floatingip.Keeper) engine.Filter {
	adapter := backendAdapter{b, name, ownerNetwork}
	if short, ok := b.(engine.ShortLeaseFilter); ok {
		return shortLeaseAdapter{adapter, short}
	}
	return adapter
}

// A backendAdapter implements engine.Filter.
type backendAdapter struct {
	filterBackend
	backendName  string
	ownerNetwork *floatingip.Keeper
}

func (a backendAdapter) Arm(n uint64) error { return toEngineError(a.filterBackend.Arm(n)) }

func (a backendAdapter) Apply(open, established partition.Set) error {
	if err := a.filterBackend.Apply(nft.Desired{Open: open, Rest: established}); err != nil {
		return toEngineError(err)
	}
	a.ownerNetwork.SetOwner(!established.Empty())
	return nil
}

func (a backendAdapter) Reset() error {
	if err := a.filterBackend.Reset(); err != nil {
		// Without a filter nothing would keep clients from the addresses.
		a.ownerNetwork.SetOwner(false)
		return err
	}
	a.ownerNetwork.AwaitReopening()
	return nil
}

func (a backendAdapter) SuppressResets(buckets *partition.Set, d time.Duration) error {
	return a.Settle(buckets, d)
}

func (a backendAdapter) Overruns() uint64 {
	if a.backendName != settings.BackendNfqueue {
		// Only nfqueue has a queue that can overrun, and reading the counters of the other
		// backends costs time.
		return 0
	}
	stats, err := a.Stats()
	if err != nil {
		return 0
	}
	return stats.Overruns
}

func (a backendAdapter) Description() string {
	if bpfFilterOf(a.filterBackend) != nil {
		return "the BPF program or the nftables table"
	}
	return "the nftables table"
}

// IsChangingBackend implements engine.ChangingFilter.
func (a backendAdapter) IsChangingBackend() bool {
	auto, is := a.filterBackend.(*autoBackend)
	return is && auto.isChangingBackend()
}

// A shortLeaseAdapter also implements engine.ShortLeaseFilter.
type shortLeaseAdapter struct {
	backendAdapter
	engine.ShortLeaseFilter
}

func (a shortLeaseAdapter) ArmShort(n uint64, lease time.Duration) error {
	return toEngineError(a.ShortLeaseFilter.ArmShort(n, lease))
}

// toEngineError wraps an error of a backend, so that errors.Is also matches the corresponding
// error of package engine.
func toEngineError(err error) error {
	if err == nil {
		return nil
	}
	return backendError{err}
}

// A backendError wraps an error of a backend. It makes nft.ErrGone match engine.ErrFilterGone,
// and nft.ErrUnknown match engine.ErrFilterStateUnknown.
type backendError struct{ error }

func (e backendError) Unwrap() error { return e.error }

func (e backendError) Is(target error) bool {
	return target == engine.ErrFilterGone && errors.Is(e.error, nft.ErrGone) ||
		target == engine.ErrFilterStateUnknown && errors.Is(e.error, nft.ErrUnknown)
}
