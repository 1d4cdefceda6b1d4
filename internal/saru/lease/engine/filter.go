package engine

import (
	"errors"
	"time"

	"saru/membership"
	"saru/partition"
)

// A Filter is the kernel packet filter that admits only this director's buckets, and only
// under a lease. The caller adapts a backend to it. Arm, Confirm and Enter run in the engine's
// loop: they must not block, and must not allocate when they succeed.
type Filter interface {
	// Arm notes that heartbeat n is about to be sent. Its lease counts from now.
	Arm(n uint64) error
	// Confirm renews the lease, counted from Arm(n), after heartbeat n was granted. It has no
	// effect if n is no longer armed.
	Confirm(n uint64) error

	// Apply admits new flows in the buckets of open, and other packets in those of
	// established, which includes open. After an error that is neither ErrFilterGone nor
	// ErrFilterStateUnknown, nothing has changed.
	Apply(open, established partition.Set) error
	// SuppressResets drops this host's resets of unknown connections in some buckets for d.
	// A d of 0 ends that.
	SuppressResets(buckets *partition.Set, d time.Duration) error

	// Verify reports whether the kernel still has the filter as it was written.
	Verify() (intact bool, err error)
	// Reset replaces whatever the kernel has with a new filter that admits nothing.
	Reset() error

	// Prepare loads the plan to into the kernel, while the plan from stays in force.
	Prepare(from, to partition.Plan) error
	// Enter advances the filter to the given stage of the switch from the current plan to the
	// prepared one.
	Enter(s partition.Stage) error

	// Overruns returns how many packets were dropped because the filter could not keep up,
	// or 0 if that is unknown.
	Overruns() uint64
	// Description names the filter in messages, as in "the nftables table".
	Description() string
}

// A ShortLeaseFilter is a Filter that also enforces the short leases of timing.lease =
// "auto". With any other Filter the lease stays long.
type ShortLeaseFilter interface {
	ArmShort(n uint64, lease time.Duration) error
	ConfirmShort(n uint64, lease time.Duration) error
}

// A ChangingFilter is a Filter that can ask for a Reset although no other program changed it.
type ChangingFilter interface {
	// IsChangingBackend reports whether the next Reset changes the backend. The filter logs that itself.
	IsChangingBackend() bool
}

// The errors of a Filter that the engine acts on. It tests for them with errors.Is.
var (
	// ErrFilterGone means that another program removed the filter, so nothing is admitted.
	ErrFilterGone = errors.New("the filter's table is gone")
	// ErrFilterStateUnknown means that the result of a change could not be read back. The kernel
	// may admit the old buckets, the new ones, or none.
	ErrFilterStateUnknown = errors.New("the state of the filter is unknown")
)

// admittedBuckets holds the buckets in which the filter admits new flows, and those in which
// it admits established flows.
type admittedBuckets struct{ forNewFlows, forEstablishedFlows partition.Set }

func (e *Engine) armLease(a *membership.Action) error {
	e.revoker.setOwnToken(e.coreConfig.Incarnation, a.N)
	if a.Lease < e.coreConfig.Lease {
		return e.shortLeaseFilter.ArmShort(e.heartbeatNumberOffset+a.N, a.Lease)
	}
	return e.filter.Arm(e.heartbeatNumberOffset + a.N)
}

func (e *Engine) confirmLease(a *membership.Action) error {
	if a.Lease < e.coreConfig.Lease {
		return e.shortLeaseFilter.ConfirmShort(e.heartbeatNumberOffset+a.N, a.Lease)
	}
	return e.filter.Confirm(e.heartbeatNumberOffset + a.N)
}
