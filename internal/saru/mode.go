package saru

import (
	"context"
	"net/netip"
	"slices"

	"saru/internal/base/task"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/daemons"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/membership"
	"saru/partition"
)

// A mode is the part of a running share that depends on how clients' packets reach the node. A
// lanShare takes them from a LAN, a routedMode from routers, and an electionMode takes none. All embed
// basicMode, and replace the methods in which they differ from a node without a share.
type mode interface {
	// open installs the mode's kernel state, and fills in the mode's fields of c. The engine gives the
	// share away when leaveCtx ends, which may be later than ctx.
	open(ctx context.Context, c *engine.Config) (leaveCtx context.Context, err error)
	// connect creates the parts that need the engine, gossip and the notifier.
	connect()
	// tasks returns the mode's tasks. It is called once, as the share begins to run.
	tasks() []task.Task
	// kernelObjects lists the mode's kernel state, which saru repairs.
	kernelObjects(ctx context.Context) []requiredKernelObject
	// close removes the kernel state unless that is to be kept. It is called even if open was not.
	close() error

	// setFilteredVIPs makes the mode's rules cover vips, with the division of s.
	setFilteredVIPs(ctx context.Context, s *settings.Share, vips []netip.Prefix) error
	// switchAddresses puts the addresses of next in force. The rules cover both lists meanwhile.
	switchAddresses(ctx context.Context, old, next *settings.Share) error
	drain(ctx context.Context) error
	undrain(ctx context.Context) error

	// addStatus fills in the fields that need no request to the kernel, and addCounters the others.
	// The reading is nil if the mode has no filter.
	addStatus(st *api.Status)
	addCounters(st *api.Status) *fault.FilterReading
	// reportRoute returns the route for this director's report, or nil.
	reportRoute(st *api.Status) *verdict.Route
	describeOtherDirectors(ctx context.Context) daemons.OtherDirectors
	explainFlow(ctx context.Context, f partition.Flow) (*api.FlowExplanation, error)
	bucketStatus(ctx context.Context) (*api.BucketTable, error)
}

// newMode returns the mode that rs is configured with. It installs nothing in the kernel yet.
func newMode(rs *runningShare) mode {
	base := basicMode{rs}
	switch s := rs.startSettings; {
	case s.HasLAN():
		return newLANShare(base)
	case s.HasRoutes():
		return newRoutedMode(base)
	case s.OnlyElects():
		return &electionMode{basicMode: base}
	case s.Mode.IsRouted():
		return routeObserver{base}
	}
	return base
}

// basicMode is the mode of a node without a share, such as a witness.
type basicMode struct{ *runningShare }

func (m basicMode) open(ctx context.Context, _ *engine.Config) (context.Context, error) {
	m.openMulticastHeartbeatPath()
	return ctx, nil
}

// openMulticastHeartbeatPath does not fail, because multicast is optional.
func (m basicMode) openMulticastHeartbeatPath() {
	s := m.startSettings
	group, err := transport.OpenMulticast(s.BindAddr, transport.MulticastGroupOf(membership.ClusterID(s.ClusterName)), s.Keys)
	if err != nil {
		m.log.Warn("cannot join the multicast group; heartbeats use the other paths", "err", err)
		return
	}
	m.heartbeatPaths = append(m.heartbeatPaths, group)
}

func (m basicMode) close() error {
	if m.ownerNetwork == nil || m.share.keepsKernelState() {
		return nil
	}
	return m.ownerNetwork.Close()
}

func (m basicMode) switchAddresses(ctx context.Context, _, next *settings.Share) error {
	m.storeAddresses(next)
	return m.engine.SetAddresses(ctx, next)
}

func (m basicMode) drain(ctx context.Context) error {
	probed, _ := m.prober.Status()
	return m.engine.Drain(ctx, probed)
}

func (m basicMode) undrain(ctx context.Context) error { return m.engine.SetDrained(ctx, false) }

// addStatus lets a witness learn of mode routed from the directors' reports.
func (m basicMode) addStatus(st *api.Status) {
	reportsRoute := func(member api.MemberStatus) bool {
		r := m.reports.reportOf(member.Name)
		return r != nil && r.Route != nil
	}
	if m.startSettings.IsWitness && slices.ContainsFunc(st.Members, reportsRoute) {
		routeObserver{m}.addStatus(st)
	}
}

func (basicMode) addCounters(st *api.Status) *fault.FilterReading {
	st.Filter.Backend = "none"
	return nil
}

func (basicMode) explainFlow(context.Context, partition.Flow) (*api.FlowExplanation, error) {
	return nil, errNoShareConfigured
}

func (basicMode) bucketStatus(context.Context) (*api.BucketTable, error) {
	return nil, errNoShareConfigured
}

func (basicMode) connect()                                             {}
func (basicMode) tasks() []task.Task                                   { return nil }
func (basicMode) kernelObjects(context.Context) []requiredKernelObject { return nil }
func (basicMode) reportRoute(*api.Status) *verdict.Route               { return nil }

func (basicMode) setFilteredVIPs(context.Context, *settings.Share, []netip.Prefix) error { return nil }
