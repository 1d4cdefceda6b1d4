package nft

import (
	"time"

	"saru/partition"
)

// A Companion is the table beside a BPF program that judges and admits (package bpf).
// It has only the chains behind IPVS: the backstop or mute, and under LVS-NAT leaks and
// masquerade. It also holds the lock against a second daemon. The methods are Filter's.
type Companion interface {
	Settle(buckets *partition.Set, d time.Duration) error
	Verify() (bool, error)
	Reset() error
	Replan(partition.Plan) error
	Stats() (Stats, error)
	Close() error
}

// OpenCompanion is Open for a Companion.
func OpenCompanion(cfg Config) (Companion, error) {
	cfg.companion = true
	f, err := Open(cfg)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// accompany makes the chains of a Companion.
func (t *table) accompany(cfg *Config) {
	t.open, t.rest = nil, nil // the program has the buckets
	t.chains = t.noResets(cfg)
	if cfg.Inside != nil {
		t.chains = append(t.chains, t.outward(cfg)...)
	}
}
