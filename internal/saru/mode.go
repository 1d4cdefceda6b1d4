package saru

import (
	"saru/internal/base/task"
	"saru/internal/desired"
	"saru/internal/saru/api"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition/lan"
)

// A mode implements one value of share.mode: it brings the clients' frames to the director
// that serves them. Each implementation has a file mode_NAME.go. Only a share with virtual
// addresses has a mode.
type mode interface {
	// open installs the mode's rules in the kernel. It is called after the packet filter is
	// installed, and before the virtual addresses, the engine and gossip exist.
	open() (modeHooks, error)
	// tasks returns the mode's tasks. It is called once, when all parts of the share are open.
	tasks() []task.Task
	// addStatus fills in the mode's own fields, after the filter's counters.
	addStatus(st *api.Status)
	// close removes the mode's rules. It is called after the filter is gone, even if open failed.
	close() error
}

// modeHooks connects a mode to the other parts of its share. Every field is optional.
type modeHooks struct {
	// kernelRules lists the mode's kernel state. saru repairs it, and closes the share if the
	// kernel refuses the repair.
	kernelRules []desired.Object
	// configureLAN adjusts the configuration of each LAN before it is opened.
	configureLAN func(*lan.Config)
	// onOpenBucketsChanged is called by the engine when any director opens or closes buckets.
	// It must not block.
	onOpenBucketsChanged func([]membership.Holding)
	// wrapPlanLoader wraps the functions that load a new plan into the filter, so that they
	// load it into the mode's rules too.
	wrapPlanLoader func(services.PlanLoader) services.PlanLoader
	// announcesVIPsWithBackoff makes the ARP announcements of the virtual addresses repeat at
	// doubling intervals, instead of only vipAnnounceRepeats times.
	announcesVIPsWithBackoff bool
}

// newMode returns the implementation of the mode that rs is configured with. It installs
// nothing in the kernel yet.
func newMode(rs *runningShare) mode {
	switch m := rs.startSettings.Mode; m {
	case settings.ModeFlood:
		return &floodMode{share: rs}
	case settings.ModeForward:
		return newForwardMode(rs)
	case settings.ModeAuto:
		return &autoMode{forwardMode: newForwardMode(rs)}
	case settings.ModeSingle:
		return &singleMode{share: rs}
	case settings.ModeRouted:
		rs.routed = newRoutedMode(rs)
		return rs.routed
	default:
		panic("mode " + m.String() + " has no implementation")
	}
}
