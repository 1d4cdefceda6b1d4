package mode

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/gossip"
	"saru/internal/desired"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/addrloss"
	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/fitness/lanwatch"
	"saru/internal/saru/host"
	"saru/internal/saru/host/daemons"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/host/repair"
	"saru/internal/saru/lease/addrlist"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/mode/fastpath"
	"saru/internal/saru/programs/notify"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/internal/saru/verdict/reports"
	"saru/partition"
)

// A Mode is the part of a running share that depends on how clients' packets reach the node.
type Mode interface {
	Lifecycle
	Commands
	Queries
}

// Lifecycle takes a mode from its start to its stop. Each method is called once, in this order.
type Lifecycle interface {
	// Open installs the mode's kernel state, and fills in the mode's fields of c. The caller closes
	// c.HeartbeatPaths. The engine gives the share away when leaveCtx ends, which may be later than ctx.
	Open(ctx context.Context, c *engine.Config) (leaveCtx context.Context, err error)
	// Connect hands over the parts that could not exist before Open. The mode only uses them, and sets
	// none of their fields.
	Connect(Parts)
	// KernelObjects lists the mode's kernel state, which saru repairs.
	KernelObjects(ctx context.Context) []repair.Object
	// Tasks returns the mode's tasks, which run until ctx ends. r repairs the kernel objects.
	Tasks(ctx context.Context, r *desired.Reconciler) []task.Task
	// KeepsKernelState reports whether Close leaves the virtual addresses in the kernel.
	KeepsKernelState(isRestarting bool) bool
	// Close removes the kernel state unless that is to be kept. It is called even if Open was not.
	Close(isRestarting bool) error
}

// Commands are what an operator can ask of a running mode.
type Commands interface {
	Drain(ctx context.Context) error
	Undrain(ctx context.Context) error
	// SetFilteredVIPs makes the mode's rules cover vips, with the division of s.
	SetFilteredVIPs(ctx context.Context, s *settings.Share, vips []netip.Prefix) error
	// SwitchAddresses changes to the addresses of next. The rules cover both lists meanwhile.
	SwitchAddresses(ctx context.Context, old, next *settings.Share) error
}

// Queries describe a running mode.
type Queries interface {
	// AddStatus fills in the fields that need no request to the kernel.
	AddStatus(st *api.Status)
	// AddCounters fills in the other fields. The result is nil if the mode has no filter.
	AddCounters(st *api.Status) *fault.FilterReading
	// AddToReport fills in the mode's fields of this director's report.
	AddToReport(r *verdict.Report, st *api.Status)
	ExplainFlow(ctx context.Context, f partition.Flow) (*api.FlowExplanation, error)
	BucketStatus(ctx context.Context) (*api.BucketTable, error)
	// IsOwnAddress reports whether an address is among those for which this director answers ARP, if it answers at all.
	IsOwnAddress(a netip.Addr) bool
	// KeepsOldRole is notify.Director.KeepsOldRole.
	KeepsOldRole() bool
}

// Config is what a mode has from its creation on.
type Config struct {
	Log         *slog.Logger
	Events      *eventlog.Log
	Settings    *settings.Live
	Host        *host.Machine
	HostNetwork *addrloss.HostNetwork
	// FloatingIPs is nil unless the addresses are local on the owner only.
	FloatingIPs *floatingip.Keeper
	// FastPath is nil unless share.fast_path is on.
	FastPath *fastpath.Manager
	// KeepsKernelStateAtExit leaves the mode's tables, addresses and sysctls in the kernel.
	KeepsKernelStateAtExit bool
	// StoreAddresses puts the addresses of next in force for all parts that read the settings.
	StoreAddresses func(next *settings.Share)
	// RevalidateSettings returns an error if the share could not start on the machine as it is now.
	RevalidateSettings func() (*settings.Share, error)
}

// Parts are what a mode has from Connect on.
type Parts struct {
	Engine        *engine.Engine
	Gossip        *gossip.Node
	Reports       *reports.Exchange
	AddressLists  *addrlist.Exchange
	Handshakes    *handshake.Watcher
	LANWatcher    *lanwatch.Watcher
	Notifier      *notify.Notifier
	SyncdMonitor  *daemons.SyncdMonitor
	CheckdMonitor *daemons.CheckdMonitor
	// AreTrackersDeciding is track.Set.AreDeciding for the share.
	AreTrackersDeciding func(since time.Time) bool
}
