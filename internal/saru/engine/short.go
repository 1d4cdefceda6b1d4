package engine

import (
	"time"

	"saru/membership"
)

// A shortFilter also enforces the short leases of timing.lease = "auto". With any other
// Filter the lease stays long.
type shortFilter interface {
	ArmShort(n uint64, lease time.Duration) error
	ConfirmShort(n uint64, lease time.Duration) error
}

func (e *Engine) arm(a *membership.Action) error {
	if a.Lease < e.config.Lease {
		return e.short.ArmShort(e.earlierBeats+a.N, a.Lease)
	}
	return e.filter.Arm(e.earlierBeats + a.N)
}

func (e *Engine) confirm(a *membership.Action) error {
	if a.Lease < e.config.Lease {
		return e.short.ConfirmShort(e.earlierBeats+a.N, a.Lease)
	}
	return e.filter.Confirm(e.earlierBeats + a.N)
}
