package bpf

import "time"

// ArmShort is [nft.Filter.ArmShort], for any length up to Config.Lease.
func (f *Filter) ArmShort(n uint64, lease time.Duration) error {
	return f.orTableGone(f.lease.armFor(n, min(lease, f.lease.length)))
}

// ConfirmShort is Confirm: the heartbeat was armed with its length.
func (f *Filter) ConfirmShort(n uint64, _ time.Duration) error { return f.Confirm(n) }
