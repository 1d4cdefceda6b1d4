package saru

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"saru/internal/base/prefix"
	"saru/internal/base/printable"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lease/addrlist"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
)

// This file applies reloaded addresses, routes and rules while the share serves. Each director
// does that on its own (rules A of docs/internals/protocol.md).

const (
	// addressWaitInterval is how often a change of addresses looks whether it may go on.
	addressWaitInterval = 250 * time.Millisecond
	// addressRetryInterval is how often a change that the kernel has refused is tried again.
	addressRetryInterval = 5 * time.Second
)

// addressChanges is the state of a share's changes of addresses.
type addressChanges struct {
	// reloaded holds the settings of the latest reload that was not looked at yet.
	reloaded chan *settings.Share
	// isIncomplete is set while the kernel may have a mixture of two lists of addresses.
	isIncomplete bool
	// lastAttempt is the result of the latest attempt to apply a reload.
	lastAttempt atomic.Pointer[addressAttempt]
}

// An addressAttempt is a result of tryAddressChange.
type addressAttempt struct {
	wanted     *settings.Share
	fault      fault.Fault
	retryAfter time.Duration
}

// request asks for the addresses of next, in place of any earlier request. It never blocks, since
// only one goroutine calls it.
func (c *addressChanges) request(next *settings.Share) {
	select {
	case <-c.reloaded:
	default:
	}
	c.reloaded <- next
}

// applyReloadedAddresses applies the addresses of each reload until ctx ends. It reports a fault
// while that is not possible.
func (rs *runningShare) applyReloadedAddresses(ctx context.Context) error {
	var next *settings.Share
	var reloadedAt time.Time
	var retry <-chan time.Time
	for reported := ""; ; {
		select {
		case <-ctx.Done():
			return nil
		case next = <-rs.addresses.reloaded:
			reloadedAt = time.Now()
		case <-retry:
		}
		f, retryAfter := rs.tryAddressChange(ctx, next)
		rs.addresses.lastAttempt.Store(&addressAttempt{next, f, retryAfter})
		retry = nil
		if retryAfter > 0 {
			retry = time.After(retryAfter)
		}
		// The other shares and directors may be about to follow.
		mayPass := f.IsActive() && retryAfter == addrlist.ComparisonInterval && time.Since(reloadedAt) < addrlist.SettleTime
		if f.Message != reported && !mayPass && ctx.Err() == nil {
			f.Source = fault.SourceAddresses
			f.Impact = "the reloaded share.addresses is not in force"
			reported = f.Message
			rs.engine.SetFault(ctx, f)
		}
	}
}

// tryAddressChange gives the share the addresses of next. If it cannot, it returns the reason as a
// fault, and when to try again. A short wait is no fault.
func (rs *runningShare) tryAddressChange(ctx context.Context, next *settings.Share) (_ fault.Fault, retryAfter time.Duration) {
	current := rs.live.Load()
	if current.HasAddressesOf(next) && !rs.addresses.isIncomplete {
		return fault.Fault{}, 0
	}
	if err := rs.live.Start.CheckAddressChange(next); err != nil {
		// After a restart the share would wait for a mistyped interface.
		if f := findMissingInterface(next); f.IsActive() {
			return f, addressRetryInterval
		}
		return fault.Fault{Message: err.Error(), Remedy: "restart saru to apply the change"}, 0
	}
	if current.WithAddressesOf(next).ShapeWithoutServices() != current.ShapeWithoutServices() {
		// The call fails only when ctx has ended, and then so does the change.
		if older, _ := rs.engine.NodeWithFixedAddresses(ctx); older != "" {
			return fault.Fault{
				Message: older + " runs an older version, which cannot serve beside other addresses",
				Remedy:  "upgrade " + older + ", or restart it with the new addresses",
			}, addressWaitInterval
		}
	}
	if hasAddedAddresses(current, next) {
		if f := findMissingInterface(next); f.IsActive() {
			return f, addressRetryInterval
		}
		if err := preflight.CheckAddresses(current.WithAddressesOf(next)); err != nil {
			return fault.Fault{Message: err.Error()}, addressRetryInterval
		}
	}
	if added := subtractVIPs(next.VIPs, current.VIPs); len(added) > 0 {
		if f := rs.addressLists.FindOtherShareWith(ctx, added); f.IsActive() {
			return f, addrlist.ComparisonInterval
		}
	}
	if current.Mode.DealsAddresses() {
		var st api.Status
		rs.mode.AddStatus(&st)
		if err := preflight.CheckAddedNextHops(ctx, current.WithAddressesOf(next), st.Share.Spread); err != nil {
			return fault.Fault{Message: err.Error()}, addressRetryInterval
		}
	}
	switch err := rs.divisionUpdater.ChangeAddresses(ctx, func() error { return rs.changeAddresses(ctx, next) }); {
	case errors.Is(err, services.ErrDivisionChanging):
		return fault.Fault{}, addressWaitInterval
	case err != nil:
		return fault.Fault{Message: err.Error(), Remedy: "remove the cause, or undo the change and reload"}, addressRetryInterval
	}
	return fault.Fault{}, 0
}

// findMissingInterface returns a fault if this machine lacks an interface of s.
func findMissingInterface(s *settings.Share) fault.Fault {
	for _, device := range s.AllInterfaces() {
		if _, err := net.InterfaceByName(device); err != nil && device != "" {
			return fault.Fault{Message: "this machine has no interface " + device, Remedy: "correct the name and reload, or create the interface"}
		}
	}
	return fault.Fault{}
}

// hasAddedAddresses reports whether next has an address on an interface where current lacks it.
func hasAddedAddresses(current, next *settings.Share) bool {
	return slices.ContainsFunc(next.AllInterfaces(), func(device string) bool {
		return len(subtractVIPs(next.LANAddressesOn(device), current.LANAddressesOn(device))) > 0
	})
}

// changeAddresses replaces the share's addresses. The filter and then the LANs get the new addresses
// first, and lose the old ones last. So an address is local only while the filter has it, and the
// other directors hear of a list only while this director serves all of it.
func (rs *runningShare) changeAddresses(ctx context.Context, wanted *settings.Share) error {
	old := rs.live.Load()
	next := old.WithAddressesOf(wanted)
	both := prefix.Union(old.VIPs, next.VIPs)
	added, removed := subtractVIPs(next.VIPs, old.VIPs), subtractVIPs(old.VIPs, next.VIPs)
	wasIncomplete := rs.addresses.isIncomplete
	rs.addresses.isIncomplete = true
	rs.share.recordHeldAddresses(prefix.Union(rs.share.heldAddresses.Load().VIPs, next.ListLANAddresses()))
	if err := rs.ownPorts.Update(); err != nil {
		return err
	}
	if len(added) > 0 {
		// A reload may add the first address of a family. The reconciler reports a failure.
		_ = rs.reconciler.WhilePaused(func() error { return rs.share.nonlocalBind.Claim(next) })
		if err := rs.mode.SetFilteredVIPs(ctx, old, both); err != nil {
			return err
		}
	}
	if err := rs.mode.SwitchAddresses(ctx, old, next); err != nil {
		return err
	}
	rs.logAddresses("share.addresses: added", added)
	rs.logAddresses("share.addresses: removed", removed)
	rs.logAddresses("share.next_hops: added", subtractVIPs(next.NextHops, old.NextHops))
	rs.logAddresses("share.next_hops: removed", subtractVIPs(old.NextHops, next.NextHops))
	if len(removed) > 0 || wasIncomplete {
		if err := rs.mode.SetFilteredVIPs(ctx, next, next.VIPs); err != nil {
			return err
		}
	}
	rs.addresses.isIncomplete = false
	rs.share.recordHeldAddresses(next.ListLANAddresses())
	return nil
}

// storeAddresses puts the addresses of next in force for all parts that read the settings.
func (rs *runningShare) storeAddresses(next *settings.Share) {
	rs.live.InForce.Store(next)
	rs.share.startSettings.Store(rs.live.Start.WithAddressesOf(next))
	rs.reconciler.NoteChange()
	if rs.floatingIPs != nil {
		rs.floatingIPs.Update()
	}
}

func (rs *runningShare) logAddresses(change string, vips []netip.Prefix) {
	for _, text := range printable.Abbreviate(settings.VIPTexts(vips)) {
		rs.logSettingChange("%s %s", change, text)
	}
}

// subtractVIPs returns the entries of all that others lacks.
func subtractVIPs(all, others []netip.Prefix) []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(all), func(v netip.Prefix) bool { return slices.Contains(others, v) })
}
