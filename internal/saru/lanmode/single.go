package lanmode

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/kernel/iproute"
	"saru/internal/saru/api"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lanmode/filter"
	"saru/membership"
	"saru/partition"
	"saru/partition/forward"
	"saru/partition/lan"
)

// singleMode implements share.mode = "single", in which one director, the owner, serves all
// clients and announces its own MAC. The filter enforces the lease only on frames to the
// shared MAC. So a relabeler rewrites the destination of clients' frames to the shared MAC
// first.
//
// Real servers' packets to other hosts stay outside the lease. Each reaches one director
// only, and a former owner can still translate the replies of connections that it knows.
type singleMode struct {
	common *Mode
	// relabelers has one entry for each interface of the share.
	relabelers []forward.Relabeler
	// lastHolders has the directors with open buckets. Only the engine's turn uses it.
	lastHolders []membership.Holding

	// leftovers are the addresses of a killed keepalived. See single_leftovers.go.
	leftovers     []iproute.Address
	ownerAppeared chan struct{}
}

func newSingleMode(common *Mode) *singleMode {
	m := &singleMode{common: common, leftovers: floatingip.FindLeftovers(common.Settings.Start), ownerAppeared: make(chan struct{}, 1)}
	common.servesLeftovers.Store(len(m.leftovers) > 0)
	return m
}

// announceIfHoldersChanged announces the addresses when buckets change hands. After a split or a stall,
// hosts may have learnt the other holder's MAC.
func (m *singleMode) announceIfHoldersChanged(all []membership.Holding) {
	holders := slices.DeleteFunc(slices.Clone(all), func(h membership.Holding) bool { return h.Open.Empty() })
	if !slices.Equal(holders, m.lastHolders) {
		m.lastHolders = holders
		m.common.requestVIPAnnouncement()
	}
}

func (m *singleMode) open() (deliveryHooks, error) {
	common, s := m.common, m.common.Settings.Start
	hooks := deliveryHooks{
		configureLAN: func(c *lan.Config) { c.Speaks = common.answersForVIPs },
		onOpenBucketsChanged: func(all []membership.Holding) {
			m.announceIfHoldersChanged(all)
			m.noteOwner(all)
		},
		wrapPlanLoader: m.wrapPlanLoader,
	}
	if filter.RunsWithoutRelabeler(s) {
		return hooks, nil
	}
	sharedMACs := map[string]net.HardwareAddr{s.Interface: s.SharedMAC}
	if in := s.RealServerSide; in != nil && in.Interface != s.Interface {
		sharedMACs[in.Interface] = in.SharedMAC
	}
	for _, device := range s.FurtherInterfaces() {
		sharedMACs[device] = s.SharedMAC
	}
	// Each relabeler has all addresses, since a host may call the address of another LAN.
	for device, mac := range sharedMACs {
		r, err := forward.OpenRelabeler(device, s.ID, m.listRelabeledVIPs(s.Plan()), mac)
		if err != nil {
			return hooks, config.ListenErrorf(err, "share.mode = %q: %w", s.Mode, err)
		}
		m.relabelers, hooks.kernelRules = append(m.relabelers, r), append(hooks.kernelRules, r)
	}
	return hooks, nil
}

// wrapPlanLoader returns a PlanLoader that also gives the relabelers the addresses of each plan.
func (m *singleMode) wrapPlanLoader(k services.PlanLoader) services.PlanLoader {
	prepareFilter := k.PreparePlan
	k.PreparePlan = func(ctx context.Context, from, to partition.Plan) error {
		if err := prepareFilter(ctx, from, to); err != nil {
			return err
		}
		return m.updateRelabelers(from)
	}
	return k
}

func (m *singleMode) updateRelabelers(p partition.Plan) error {
	for _, r := range m.relabelers {
		if err := r.SetVIPs(m.listRelabeledVIPs(p)); err != nil {
			return err
		}
	}
	return nil
}

func (m *singleMode) listRelabeledVIPs(p partition.Plan) []netip.Prefix {
	if m.common.servesLeftovers.Load() {
		return nil
	}
	return p.VIPs
}

func (m *singleMode) tasks() []task.Task {
	all := []task.Task{task.Func{Name: "clients' packets", Do: m.reportClientPackets}}
	if len(m.leftovers) > 0 {
		all = append(all, task.Func{Name: "keepalived's leftovers", Do: m.adoptLeftovers})
	}
	return all
}

// reportClientPackets tells the protocol each second whether the owner has had clients, until ctx
// ends. After a split, the director that had the clients keeps the share.
func (m *singleMode) reportClientPackets(ctx context.Context) error {
	common := m.common
	var last ownerTraffic
	for wasOwner := false; task.AwaitNextPeriod(ctx, time.Second); {
		// A former owner reads once more, so that its last packets do not count when it next
		// has the share.
		isOwner := common.Engine.AnswersForVIPs()
		if !isOwner && !wasOwner {
			continue
		}
		wasOwner = isOwner
		st, err := common.filter.Stats()
		if err != nil {
			// The filter is being repaired, which reports its own errors.
			continue
		}
		snap, err := common.Engine.Snapshot(ctx)
		if err != nil {
			break // The call fails only when ctx has ended.
		}
		traffic := ownerTraffic{packets: st.Accepted, handshakes: common.Handshakes.Findings().Completed}
		age, hasPackets := traffic.judgeSince(last, snap.Members[1:])
		last = traffic
		note := func(c *membership.Core, now time.Duration) { c.NoteClientPackets(now - age) }
		if hasPackets && common.Engine.WithCore(ctx, note) != nil {
			break
		}
	}
	return nil
}

const (
	// usualProbePacketsPerSecond bounds the packets of one standby's probes, except in a burst: a SYN
	// and a reset for each, by IPv4 and by IPv6.
	usualProbePacketsPerSecond = 2 * 2 * proberules.MaxProbesPerSecond
	// doubtfulPacketAge is how much older packets count that may be mere probes. It is just more than
	// the standings tolerate, so these packets lose against present clients, and win against silence.
	doubtfulPacketAge = 3 * time.Second
)

// ownerTraffic counts the packets that the filter has admitted, and the clients' completed handshakes.
type ownerTraffic struct{ packets, handshakes uint64 }

// judgeSince reports whether packets came in the second since earlier, and how old they shall count.
// The filter also counts the probes of the other directors, which still reach an owner that was cut
// off together with them.
func (t ownerTraffic) judgeSince(earlier ownerTraffic, others []membership.MemberInfo) (age time.Duration, hasPackets bool) {
	var probePackets uint64
	for _, m := range others {
		if m.Heard && m.Role == "director" {
			probePackets += usualProbePacketsPerSecond
		}
	}
	if t.packets <= earlier.packets+probePackets && t.handshakes == earlier.handshakes {
		age = doubtfulPacketAge
	}
	return age, t.packets > earlier.packets
}

// addStatus adds nothing. The daemon adds the owner instead, because a witness,
// which has no delivery, must show the owner too.
func (*singleMode) addStatus(*api.Status) {}

func (m *singleMode) close() error {
	var errs []error
	for _, r := range m.relabelers {
		errs = append(errs, r.Close())
	}
	return errors.Join(errs...)
}
