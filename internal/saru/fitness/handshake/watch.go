package handshake

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/base/task"
	"saru/internal/kernel/nl"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict/reports"
	"saru/membership"
	"saru/partition"
)

// samplerRetryInterval is the pause after the kernel has refused the sampler, as it does without bpf(2).
const samplerRetryInterval = time.Minute

// sideNetworksInterval is how often the machine's addresses are read while clients come.
const sideNetworksInterval = 5 * time.Second

// A Watcher judges the handshakes of one share.
type Watcher struct {
	Log           *slog.Logger
	Settings      *settings.Live
	Engine        *engine.Engine
	Reports       *reports.Exchange
	ServiceReader *services.Reader
	// Sampler serves all shares.
	Sampler *Sampler
	// ListProbeSources returns the addresses from which the directors probe, which are no clients.
	ListProbeSources func() []netip.Addr

	findings atomic.Pointer[Findings]

	// The other fields belong to Run.
	ledger  Ledger
	buckets OwnBuckets
	// divider was made from dividedSettings.
	divider         *partition.Divider
	dividedSettings *settings.Share
	// sideNetworks was read at sideNetworksReadAt.
	sideNetworks       []netip.Prefix
	sideNetworksReadAt time.Time
}

// Findings returns what the clients have shown. The result is never nil.
func (w *Watcher) Findings() *Findings {
	if f := w.findings.Load(); f != nil {
		return f
	}
	return &Findings{}
}

// Run finds out whether this director's clients are answered, until ctx ends.
func (w *Watcher) Run(ctx context.Context) error {
	reported := fault.Fault{Source: fault.SourceHandshakes}
	var logOnce sync.Once
	for {
		s := w.Settings.Load()
		interval := RoundInterval
		samples, err := w.Sampler.Collect(s.ID, s.VIPs)
		if err != nil {
			logOnce.Do(func() { w.Log.Info("cannot watch the clients' handshakes, so the probes alone decide", "err", err) })
			interval = samplerRetryInterval
		}
		findings := w.ledger.AddRound(time.Now(), w.gatherRound(ctx, s, samples))
		findings.IsBlind = err != nil
		w.findings.Store(findings)
		if findings.IsAnySuspect {
			w.Sampler.WatchClosely()
		}
		if f := findings.Fault(); f != reported {
			reported = f
			w.Engine.SetFault(ctx, f)
			w.Reports.RequestRenewal()
		}
		if !task.AwaitNextPeriod(ctx, interval) {
			return w.Sampler.Release(s.ID)
		}
	}
}

// gatherRound keeps the samples of this director's own clients, and adds what is known of the services.
func (w *Watcher) gatherRound(ctx context.Context, s *settings.Share, samples []Sample) Round {
	round := Round{Samples: samples, FindOffer: w.newOfferFinder(s)}
	round.HasNamedServices = s.UsesIPVS || len(s.ProbePorts) > 0
	snap, err := w.Engine.Snapshot(ctx)
	if err != nil {
		return Round{FindOffer: round.FindOffer} // The share is stopping.
	}
	round.IsAlone = !slices.ContainsFunc(snap.Members[1:], func(m membership.MemberInfo) bool { return m.Heard && m.Role == "director" })
	for _, m := range snap.Members[1:] {
		if r := w.Reports.ReportOf(m.Name); r != nil && m.Heard {
			round.UsedElsewhere = append(round.UsedElsewhere, r.UsedServices...)
		}
	}
	if !s.HasLAN() {
		return round
	}
	if s != w.dividedSettings {
		// The plan was validated when the share adopted it.
		w.divider, _ = partition.NewDivider(s.Plan())
		w.dividedSettings = s
		w.buckets = OwnBuckets{}
	}
	w.buckets.AddRound(snap.Open)
	directors := w.ListProbeSources()
	round.IsStandingBy = snap.Open.Empty()
	// The call fails only when the share is stopping.
	holdings, _, _, _ := w.Engine.OpenBucketsByDirector(ctx)
	moving := membership.MovingBuckets(holdings)
	round.Samples = slices.DeleteFunc(samples, func(sample Sample) bool {
		return slices.Contains(directors, sample.Client.Addr()) || !w.buckets.Covers(w.divider, moving, sample)
	})
	if len(round.Samples) > 0 && time.Since(w.sideNetworksReadAt) >= sideNetworksInterval {
		w.sideNetworks = listSideNetworks(s.Interface)
		w.sideNetworksReadAt = time.Now()
	}
	round.SideNetworks = w.sideNetworks
	return round
}

// listSideNetworks returns the subnets that this machine has only on other interfaces than the one that
// is probed. After an error it returns none, so that all clients count.
func listSideNetworks(probedInterface string) []netip.Prefix {
	probed, err := nl.InterfaceByName(probedInterface)
	if err != nil {
		return nil
	}
	addrs, err := nl.ListConsistently(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil
	}
	isProbedBySubnet := map[netip.Prefix]bool{}
	for _, a := range addrs {
		if bits, size := a.Mask.Size(); bits < size {
			subnet := netip.PrefixFrom(nl.AddrOf(a.IP), bits).Masked()
			isProbedBySubnet[subnet] = isProbedBySubnet[subnet] || a.LinkIndex == probed.Index
		}
	}
	maps.DeleteFunc(isProbedBySubnet, func(_ netip.Prefix, isProbed bool) bool { return isProbed })
	return slices.Collect(maps.Keys(isProbedBySubnet))
}

// newOfferFinder returns a Round.FindOffer. It reads IPVS only if it is called.
func (w *Watcher) newOfferFinder(s *settings.Share) func(netip.AddrPort) Offer {
	readIPVS := sync.OnceValues(func() (isListed map[netip.AddrPort]bool, mayHaveOthers bool) {
		all, err := w.ServiceReader.Services()
		isListed = map[netip.AddrPort]bool{}
		for _, v := range all {
			if v.FWMark != 0 || v.Addr.Port() == 0 {
				mayHaveOthers = true
			} else if v.Protocol == partition.TCP {
				isListed[v.Addr] = true
			}
		}
		return isListed, mayHaveOthers || err != nil
	})
	return func(service netip.AddrPort) Offer {
		if slices.Contains(s.ProbePorts, service.Port()) {
			return Offered
		}
		unnamed := MaybeOffered
		if len(s.ProbePorts) > 0 {
			unnamed = Unlisted
		}
		if service.Port() == s.FitPort {
			// saru itself answers a balancer there, whatever becomes of the clients.
			unnamed = NotOffered
		}
		if !s.UsesIPVS {
			return unnamed
		}
		switch isListed, mayHaveOthers := readIPVS(); {
		case isListed[service]:
			return Offered
		case mayHaveOthers:
			return unnamed
		}
		return NotOffered
	}
}
