package lanmode

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"saru/internal/saru/host"
	"saru/internal/saru/host/forwarding"
	"saru/internal/saru/mode"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
	"saru/partition/forward"
	"saru/partition/nft"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

func TestForwardingGoesOnForALeaseAtAStopButNotAtARestart(t *testing.T) {
	need.Kernel(t, need.Plain)
	need.KernelOptions(t, "BPF_SYSCALL")
	ns := testnet.NewNamespace(t)
	links := testnet.Handle(t, ns)
	testnet.AddVeth(t, links, "eth0", ns, "peer")
	testnet.LinkUp(t, links, "lo")
	eth0, err := links.LinkByName("eth0")
	if err != nil {
		t.Fatal(err)
	}
	config := nft.Config{
		Name: "saru", Interface: "eth0", MAC: eth0.Attrs().HardwareAddr, ShareID: 1, Fragments: 1000, Own: true, Lease: time.Second,
		Plan: partition.Plan{VIPs: []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32")}, Buckets: 256, Default: partition.Division{Sense: partition.SrcPort}},
	}
	machine := &host.Machine{Forwarding: forwarding.NewKeeper(t.TempDir())}
	for isRestarting, lease := range map[bool]time.Duration{false: time.Second, true: 30 * time.Second} {
		m := New(mode.Config{Host: machine, Settings: settings.NewLive(&settings.Share{Mode: settings.ModeForward, Lease: lease}, nil)}).delivery.(*forwardMode)
		m.setHoldings([]membership.Holding{{Name: "d1"}, {Name: "d2"}})
		var began time.Time
		err := testnet.Within(ns, func() (err error) {
			if m.forwarder, err = forward.Open(config, nil); err != nil {
				return err
			}
			m.common.deliveryHooks.beforeFilterCloses = m.forwardForLastLease
			began = time.Now()
			return m.common.Close(isRestarting)
		})
		if err != nil {
			t.Fatal(err)
		}
		if hasWaited := time.Since(began) >= lease; hasWaited == isRestarting {
			t.Errorf("restarting: %t, waited for a lease: %t", isRestarting, hasWaited)
		}
	}
}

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
