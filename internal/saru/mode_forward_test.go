package saru

import (
	"errors"
	"testing"

	"saru/partition"
	"saru/partition/nft"
)

// If the filter takes a new plan and the forwarding rules do not, the share stays closed.
func TestShareStaysClosedIfForwardingRulesRejectNewPlan(t *testing.T) {
	broken := errors.New("broken")
	to := func(err error) func(partition.Plan) error { return func(partition.Plan) error { return err } }
	for _, c := range []struct{ filter, forward, want error }{
		{nil, nil, nil}, {broken, nil, broken}, {nil, broken, nft.ErrUnknown}, {nft.ErrUnknown, nil, nft.ErrUnknown},
	} {
		if err := replanFilterAndForwarder(to(c.filter), to(c.forward))(partition.Plan{}); !errors.Is(err, c.want) {
			t.Errorf("filter %v, forwarding %v: %v, want %v", c.filter, c.forward, err, c.want)
		}
	}
	if err := replanFilterAndForwarder(to(broken), to(nil))(partition.Plan{}); errors.Is(err, nft.ErrUnknown) {
		t.Error("the kernel's plan counts as unknown, although the filter refused the change")
	}
}
