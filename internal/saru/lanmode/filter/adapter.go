package filter

import (
	"errors"
	"time"

	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/settings"
	"saru/partition"
	"saru/partition/nft"
)

// Adapt wraps b in the interface engine.Filter. name is the value of share.backend. The
// director has floatingIPs, unless that is nil, for as long as any bucket is admitted. The engine
// waits for that, and only then announces the addresses or reports the new role.
func Adapt(b Backend, name string, floatingIPs *floatingip.Keeper) engine.Filter {
	adapter := backendAdapter{b, name, floatingIPs}
	if short, ok := b.(engine.ShortLeaseFilter); ok {
		return shortLeaseAdapter{adapter, short}
	}
	return adapter
}

// A backendAdapter implements engine.Filter.
type backendAdapter struct {
	Backend
	backendName string
	floatingIPs *floatingip.Keeper
}

func (a backendAdapter) Arm(n uint64) error { return toEngineError(a.Backend.Arm(n)) }

func (a backendAdapter) Apply(open, established partition.Set) error {
	if err := a.Backend.Apply(nft.Desired{Open: open, Rest: established}); err != nil {
		return toEngineError(err)
	}
	a.floatingIPs.SetOwner(!established.Empty())
	return nil
}

func (a backendAdapter) Reset() error {
	if err := a.Backend.Reset(); err != nil {
		// Without a filter nothing would keep clients from the addresses.
		a.floatingIPs.SetOwner(false)
		return err
	}
	a.floatingIPs.AwaitReopening()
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
	if AsBPF(a.Backend) != nil {
		return "the BPF program or the nftables table"
	}
	return "the nftables table"
}

// IsChangingBackend implements engine.ChangingFilter.
func (a backendAdapter) IsChangingBackend() bool {
	auto, is := a.Backend.(*autoBackend)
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
