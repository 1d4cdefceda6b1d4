package filter

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"saru/internal/saru/lease/engine"
	"saru/partition"
	"saru/partition/nft"
)

// A stubBackend returns err from the calls of a heartbeat and from Apply.
type stubBackend struct {
	Backend
	err     error
	applied nft.Desired
}

func (s *stubBackend) Arm(uint64) error          { return s.err }
func (s *stubBackend) Confirm(uint64) error      { return s.err }
func (s *stubBackend) Apply(d nft.Desired) error { s.applied = d; return s.err }

type shortLeaseStub struct{ stubBackend }

func (s *shortLeaseStub) ArmShort(uint64, time.Duration) error     { return s.err }
func (s *shortLeaseStub) ConfirmShort(uint64, time.Duration) error { return s.err }

func TestAdapterTranslatesBackendErrors(t *testing.T) {
	for _, cause := range []error{nft.ErrGone, nft.ErrUnknown, nft.ErrNotArmed} {
		stub := &shortLeaseStub{stubBackend{err: fmt.Errorf("nft: %w", cause)}}
		f := Adapt(stub, "", nil)
		for _, err := range []error{f.Arm(1), f.Apply(partition.Set{}, partition.Set{}), f.(engine.ShortLeaseFilter).ArmShort(1, time.Second)} {
			if !errors.Is(err, cause) || err.Error() != stub.err.Error() ||
				errors.Is(err, engine.ErrFilterGone) != (cause == nft.ErrGone) ||
				errors.Is(err, engine.ErrFilterStateUnknown) != (cause == nft.ErrUnknown) {
				t.Errorf("%v became %#v", cause, err)
			}
		}
	}
}

func TestAdapterOffersOnlyFeaturesOfItsBackend(t *testing.T) {
	if _, ok := Adapt(&stubBackend{}, "", nil).(engine.ShortLeaseFilter); ok {
		t.Error("the adapter offers short leases, and the backend has none")
	}
}

func TestAdapterPassesNewAndEstablishedFlowBuckets(t *testing.T) {
	stub, want := &stubBackend{}, nft.Desired{Open: partition.FullSet(2), Rest: partition.FullSet(4)}
	if err := Adapt(stub, "", nil).Apply(want.Open, want.Rest); err != nil || stub.applied != want {
		t.Errorf("applied %+v: %v", stub.applied, err)
	}
}

func TestAdapterRenewsLeaseWithoutAllocating(t *testing.T) {
	f := Adapt(&shortLeaseStub{}, "", nil)
	short := f.(engine.ShortLeaseFilter)
	if n := testing.AllocsPerRun(10, func() {
		if errors.Join(f.Arm(1), f.Confirm(1), short.ArmShort(2, time.Second), short.ConfirmShort(2, time.Second)) != nil {
			t.Error("a renewal failed")
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
