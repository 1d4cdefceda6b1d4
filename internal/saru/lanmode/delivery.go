package lanmode

import (
	"saru/internal/base/task"
	"saru/internal/desired"
	"saru/internal/saru/api"
	"saru/internal/saru/host/repair"
	"saru/internal/saru/host/services"
	"saru/membership"
	"saru/partition/lan"
)

// A delivery brings the clients' frames to the director that serves them. The modes flood,
// forward, single and spread each have one, in a file of that name.
type delivery interface {
	// open installs the mode's rules in the kernel. It is called after the packet filter is
	// installed, and before the virtual addresses, the engine and gossip exist.
	open() (deliveryHooks, error)
	// tasks returns the mode's tasks. It is called once, when all parts of the share are open.
	tasks() []task.Task
	// addStatus fills in the mode's own fields, after the filter's counters.
	addStatus(st *api.Status)
	// close removes the mode's rules. It is called after the filter is gone, even if open failed.
	close() error
}

// deliveryHooks connects a delivery to the other parts of its share. Every field is optional.
type deliveryHooks struct {
	// kernelRules lists the mode's kernel state. saru repairs it, and closes the share if the
	// kernel refuses the repair.
	kernelRules []desired.Object
	// kernelObjects lists further kernel state, whose loss need not close the share.
	kernelObjects []repair.Object
	// configureLAN adjusts the configuration of each LAN before it is opened.
	configureLAN func(*lan.Config)
	// onOpenBucketsChanged is called by the engine when any director opens or closes buckets.
	// It must not block.
	onOpenBucketsChanged func([]membership.Holding)
	// wrapPlanLoader wraps the functions that load a new plan into the filter, so that they
	// load it into the mode's rules too.
	wrapPlanLoader func(services.PlanLoader) services.PlanLoader
	// beforeFilterCloses is called at a stop, when the virtual addresses are gone. A share that restarts
	// does not call it, since its interface is gone or its state is a snapshot's.
	beforeFilterCloses func() error
}
