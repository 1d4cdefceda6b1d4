package lanmode

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"saru/internal/base/limit"
	"saru/internal/desired"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/ifcheck"
	"saru/internal/saru/host/repair"
	"saru/internal/saru/lanmode/filter"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/partition/lan"
)

// KernelObjects lists the interfaces, addresses, rules and sysctls that the share needs.
func (m *Mode) KernelObjects(ctx context.Context) (all []repair.Object) {
	s := m.Settings.Start
	add := func(o desired.Object, harm fault.Harm) {
		all = append(all, repair.Object{Object: o, HarmWhileBroken: harm})
	}
	for _, l := range m.openedLANs() {
		isFurther := slices.Contains(s.FurtherInterfaces(), l.Device())
		add(&watchedInterface{l.Device(), l, isFurther, m.RevalidateSettings, m.restartRequests}, fault.HarmUnsafe)
		add(l, fault.HarmLasting)
	}
	for _, l := range m.clientLANs {
		add(&strayVIPCheck{m, l, s.OwnerNetwork != nil}, fault.HarmUnproven)
	}
	table := m.Engine.RepairableFilter(ctx, s.TableName())
	all = append(all, repair.Object{Object: table, HarmWhileBroken: fault.HarmUnsafe, FaultsOnlyIfRepairRefused: true, LogsOwnRepairs: true})
	all = append(all, repair.Object{Object: underlayRules{m.underlay}, HarmWhileBroken: fault.HarmUnproven, FaultsOnlyIfRepairRefused: true})
	if sendsPacketsOn(s) {
		add(disabledLRO{s.Interface}, fault.HarmUnproven)
	}
	add(sysctlsRequiredBy(s), fault.HarmLasting)
	if s.HasFullNAT {
		add(&m.natSysctls, fault.HarmLasting)
	}
	if s.ForwardsReplies() {
		all = append(all, repair.Object{Object: m.Host.Forwarding, HarmWhileBroken: fault.HarmLasting, FaultsOnlyIfRepairRefused: true})
	}
	if m.realServerLAN != nil {
		add(&strayVIPCheck{m, m.realServerLAN, false}, fault.HarmUnproven)
	}
	if renewer, ok := m.filter.(filter.LeaseRenewer); ok {
		add(leaseRenewalRoute{renewer}, fault.HarmUnsafe)
	}
	for _, rules := range m.deliveryHooks.kernelRules {
		all = append(all, repair.Object{Object: rules, HarmWhileBroken: fault.HarmUnsafe, FaultsOnlyIfRepairRefused: true})
	}
	return append(all, m.deliveryHooks.kernelObjects...)
}

// A watchedInterface is a network interface of the share, as a desired.Object. saru cannot
// repair a lost link. But it can recover when the interface was recreated, by a restart of the
// network or a driver's reload. Sockets, multicast memberships and hooks are lost then, so the
// share restarts as soon as the addresses are back.
type watchedInterface struct {
	device string
	lan    *lan.LAN
	// isOptional is set for a further interface. The share needs it only while it has addresses.
	isOptional         bool
	revalidateSettings func() (*settings.Share, error)
	// restartRequests is buffered. An error that is sent to it makes the share restart.
	restartRequests chan<- error
}

func (i *watchedInterface) String() string { return "interface " + i.device }

// AreChangesReported implements desired.ReportedObject.
func (i *watchedInterface) AreChangesReported() bool { return true }

func (i *watchedInterface) Wanted() desired.State { return desired.State{i.String(): lan.LinkUp} }

func (i *watchedInterface) Found() (desired.State, error) {
	state, err := i.lan.Link()
	if state == lan.LinkNewMAC {
		// Mode.followOwnMACs adopts it, unless the settings forbid it.
		if _, invalid := i.revalidateSettings(); invalid != nil {
			return desired.State{i.String(): state + ": " + invalid.Error()}, nil
		}
		state = lan.LinkUp
	}
	if i.isUnused() && !i.needsRestart(state) {
		state = lan.LinkUp
	}
	return desired.State{i.String(): state}, err
}

// isUnused reports whether a reload has taken the last address from a further interface.
func (i *watchedInterface) isUnused() bool { return i.isOptional && len(i.lan.VIPs()) == 0 }

// needsRestart reports whether a restart of the share ends that state of the link. The filter has
// hooks on an unused interface too, and only a restart lets it do without them.
func (i *watchedInterface) needsRestart(state string) bool {
	return state == lan.LinkReplaced || state == lan.LinkGone && i.isUnused()
}

func (i *watchedInterface) Restore() error {
	if state, err := i.lan.Link(); err != nil || !i.needsRestart(state) {
		return err
	}
	if _, err := i.revalidateSettings(); err != nil {
		return fmt.Errorf("cannot restart the share on it yet: %w", err)
	}
	select {
	case i.restartRequests <- transport.ErrInterfaceRecreated:
	default: // A restart is pending already.
	}
	return nil
}

// A leaseRenewalRoute is the loopback route of the datagrams that renew the kernel's lease, as
// a desired.Object. "ip addr flush dev lo" removes that route. The lease then expires although
// the heartbeats go on.
type leaseRenewalRoute struct{ filter.LeaseRenewer }

func (l leaseRenewalRoute) String() string { return "the route that renews the lease" }

// AreChangesReported implements desired.ReportedObject.
func (l leaseRenewalRoute) AreChangesReported() bool { return true }

func (l leaseRenewalRoute) Wanted() desired.State { return desired.State{l.String(): "intact"} }

func (l leaseRenewalRoute) Found() (desired.State, error) {
	switch err := l.Renewable(); {
	case limit.IsResourceExhausted(err):
		return nil, err
	case err != nil:
		return nil, nil
	}
	return l.Wanted(), nil
}

// Restore implements desired.Object. It repairs nothing: it returns an error that tells the
// operator how to restore the route.
func (l leaseRenewalRoute) Restore() error { return l.Renewable() }

// requiredSysctls holds the sysctls that saru needs but leaves to the operator, as a
// desired.Object. saru does not start without them (preflight.RecordMissingPrerequisites), but
// another program may change them later.
type requiredSysctls struct{ desired.State }

// sysctlsRequiredBy returns the values that the settings need.
func sysctlsRequiredBy(s *settings.Share) requiredSysctls {
	want := desired.State{}
	if s.UsesIPVS && s.HasAddresses() {
		want["net.ipv4.vs.sloppy_tcp"], want["net.ipv4.vs.sloppy_sctp"] = "0", "0"
	}
	return requiredSysctls{want}
}

func (r requiredSysctls) String() string { return "sysctls" }

func (r requiredSysctls) Wanted() desired.State { return r.State }

// Found implements desired.Object. A sysctl that does not exist counts as correct, since IPVS
// starts with the right values once it is loaded.
func (r requiredSysctls) Found() (desired.State, error) {
	found := desired.State{}
	for key, want := range r.State {
		value, err := sysctl.Read(strings.ReplaceAll(key, ".", "/"))
		if errors.Is(err, fs.ErrNotExist) {
			value, err = want, nil
		}
		if err != nil {
			return nil, fmt.Errorf("sysctl: %w", err)
		}
		found[key] = value
	}
	return found, nil
}

func (r requiredSysctls) Restore() error {
	return errors.New("saru does not change it; set it with sysctl(8)")
}

// A strayVIPCheck checks that no virtual address is on the LAN interface. It is a
// desired.Object. A killed keepalived or an old network configuration leaves them there.
// saru did not add them, so it does not remove them.
type strayVIPCheck struct {
	mode           *Mode
	lan            *lan.LAN
	isLocalOnOwner bool
}

func (s *strayVIPCheck) String() string { return "virtual IPs of " + s.lan.String() }

// AreChangesReported implements desired.ReportedObject.
func (s *strayVIPCheck) AreChangesReported() bool { return true }

func (s *strayVIPCheck) Wanted() desired.State {
	want, place := desired.State{}, "on lo only"
	if s.isLocalOnOwner {
		place = "added by saru only"
	}
	for _, v := range s.lan.VIPs() {
		want[settings.VIPText(v)] = place
	}
	return want
}

func (s *strayVIPCheck) Found() (desired.State, error) {
	found := s.Wanted()
	if s.mode.servesLeftovers.Load() {
		return found, nil
	}
	all, err := s.mode.Host.FindStrayVIPs(s.lan)
	for _, a := range all {
		found[a.String()] = "on " + s.lan.Device()
	}
	return found, err
}

func (s *strayVIPCheck) Restore() error {
	addrs, err := s.lan.Addrs()
	// The owner's own virtual addresses must stay.
	strays, straysErr := s.mode.Host.FindStrayVIPs(s.lan)
	advice := ifcheck.DescribeStrayVIPHarm(s.isLocalOnOwner)
	for _, a := range addrs {
		if slices.Contains(strays, a.Addr()) {
			advice += "; " + ifcheck.AdviceToRemoveAddress(a, s.lan.Device())
		}
	}
	return errors.Join(errors.New(advice), err, straysErr)
}
