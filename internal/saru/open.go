package saru

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/signal"

	"saru/internal/config"
	"saru/internal/control"
	"saru/internal/gossip"
	"saru/internal/metrics"
	"saru/internal/saru/engine"
	"saru/internal/saru/lanwatch"
	"saru/internal/saru/local"
	"saru/internal/saru/notify"
	"saru/internal/saru/prober"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
	"saru/membership"
	"saru/partition"
	"saru/partition/bpf"
	"saru/partition/lan"
	"saru/partition/nft"
	"saru/partition/queue"
)

// listen takes the control socket.
func (d *daemon) listen() (err error) {
	d.control, err = control.Listen("saru", d.settings.Socket, d.requests)
	return err
}

// open opens everything else, the kernel last.
func (d *daemon) open(ctx context.Context, changes *lan.Changes) (err error) {
	s := d.settings
	d.shape.Store(s)
	if s.FollowsServices() {
		d.ipvs.Add(s)
		d.division = services.NewFollower(d.log, &d.shape, d.ipvs.Services)
	}
	if s.Metrics != "" {
		if d.metrics, err = metrics.Listen(d.log, s.Metrics, metrics.Handler("saru", d.scrape)); err != nil {
			return err
		}
	}
	udp, err := transport.OpenUDP(s.Bind, s.Keys)
	if err != nil {
		return err
	}
	d.paths = append(d.paths, udp)
	if group, err := transport.OpenGroup(s.Bind, transport.GroupOf(membership.ClusterID(s.Cluster)), s.Keys); err == nil {
		d.paths = append(d.paths, group)
	} else {
		d.log.Warn("cannot join the multicast group; heartbeats use the other paths", "err", err)
	}
	if len(s.VIPs) > 0 {
		if err := d.openShare(changes); err != nil {
			return err
		}
	}
	if err := d.openEngine(ctx); err != nil {
		return err
	}
	d.gate = local.NewSyncdGate(d.log, &d.events, s.Syncd, s.Delay, d.engine.SetFault)
	if d.pinger, err = lanwatch.OpenPinger(d.log, s, d.engine); err != nil {
		return err
	}
	if d.gossip, err = gossip.Open(d.log, d.gossipConfig(), d.engine); err != nil {
		return err
	}
	d.watcher = &lanwatch.Watcher{Log: d.log, Events: &d.events, Engine: d.engine, Gossip: d.gossip, Single: s.Mode.HasSingleOwner()}
	if len(s.VIPs) > 0 {
		d.clients = prober.NewMonitor(prober.Config{
			Log: d.log, Events: &d.events, Engine: d.engine, Gossip: d.gossip,
			Settings: d.current, Services: d.ipvs.Services, Stats: d.filter.Stats, Diagnose: d.diagnose, PinOwner: d.engine.PinOwner,
		})
	}
	d.notifier = notify.New(d.log, &d.events, s, resourceCluster{d, ctx})
	d.remote.Share, d.remote.Handle = s, d.answerDirector
	if s.Mode == settings.ModeAuto && len(s.VIPs) > 0 {
		d.trial = &lanwatch.FloodTrial{Log: d.log, Events: &d.events, Settings: s, Engine: d.engine, ClientsFail: d.clients.Failing, Changed: d.announceSoon}
	}
	d.requests.Handler = d.handler()
	return nil
}

func (d *daemon) openEngine(leave context.Context) (err error) {
	c := engine.Config{Log: d.log, Events: &d.events, Settings: d.current(), Filter: adaptBackend(d.filter, d.settings.Backend), Paths: d.paths, Realtime: true}
	c.OnLead = d.announceSoon
	if d.settings.Mode.HasSingleOwner() { // a director that returns from a split or a stall may have drawn hosts to itself
		c.OnHoldings = func([]membership.Holding) { d.announceSoon() }
	}
	if d.forward != nil {
		c.OnHoldings = d.forward.holdings
	}
	c.OnPing = func(n uint64) { d.pinger.AskNow(n) }
	c.OnPunctual = func(peers int) { d.gossip.SetPunctual(peers) }
	d.engine, err = engine.New(leave, c)
	return err
}

// openShare puts the closed table in place (H1), then the addresses.
func (d *daemon) openShare(changes *lan.Changes) (err error) {
	s := d.settings
	ifi, err := net.InterfaceByName(s.Interface)
	if err != nil { // it was there when the configuration was read
		return fmt.Errorf("interface %q: %w: %w", s.Interface, transport.ErrRecreated, err)
	}
	to := s.MAC
	if s.Mode.UsesOwnMAC() {
		to = transport.Broadcast
	}
	frames, err := transport.OpenFrames(ifi, to, s.Keys)
	if err != nil {
		return err
	}
	d.paths = append(d.paths, frames)
	d.filter, err = openFilter(d.current())
	if errors.Is(err, bpf.ErrXDP) {
		return config.Invalidf("share.xdp = true: %v; remove the key to filter in traffic control alone", err)
	}
	if err != nil {
		return config.ListenErrorf(err, "%w", err) // of the lease, which only one saru has
	}
	if s.Mode.Forwards() {
		members := func() map[string]gossip.Peer { return d.gossip.Members() }
		if d.forward, err = openForwarding(d.log, d.current(), members); err != nil {
			return err
		}
	}
	if s.Mode.HasSingleOwner() {
		if err := d.openRelabelers(); err != nil {
			return err
		}
	}
	if d.lan, err = d.openLAN(s.Interface, s.VIPs, s.MAC, changes); err != nil || s.Inside == nil {
		return err
	}
	in, mac := s.Inside, s.Inside.MAC
	if s.Mode.HasSingleOwner() {
		mac = in.OwnMAC
	}
	d.inside, err = d.openLAN(in.Interface, partition.Hosts(in.Address), mac, changes)
	return err
}

// openFilter puts the closed table in place (H1), by the backend that s names.
func openFilter(s *settings.Share) (backend, error) {
	cfg := s.FilterConfig()
	var f backend
	var err error
	switch s.Backend {
	case settings.BackendNfqueue:
		f, err = queue.Open(cfg)
	case settings.BackendBPF:
		f, err = bpf.Open(cfg, bpf.Options{XDP: s.XDP, Late: s.Mode.HasSingleOwner()})
	default:
		f, err = nft.Open(cfg)
	}
	if err != nil {
		return nil, err // not f: a nil pointer in it would not be nil
	}
	return f, nil
}

// close takes everything back: the addresses first, the fence after them.
func (d *daemon) close(keep bool) error {
	signal.Stop(d.hangup)
	var errs []error
	if d.gossip != nil {
		errs = append(errs, d.gossip.Close())
	}
	for _, l := range d.lans() {
		if !keep {
			errs = append(errs, l.Close())
		}
	}
	if d.filter != nil && !keep {
		errs = append(errs, d.filter.Close())
	}
	if d.forward != nil && !keep {
		errs = append(errs, d.forward.close())
	}
	for _, r := range d.relabelers {
		if !keep {
			errs = append(errs, r.Close())
		}
	}
	if d.pinger != nil {
		errs = append(errs, d.pinger.Close())
	}
	for _, p := range d.paths {
		errs = append(errs, p.Close())
	}
	if d.engine != nil {
		errs = append(errs, d.engine.Close())
	}
	if d.metrics != nil {
		errs = append(errs, d.metrics.Close())
	}
	if d.control != nil {
		errs = append(errs, d.control.Close())
	}
	return errors.Join(errs...)
}

func (d *daemon) gossipConfig() gossip.Config {
	s := d.settings
	c := gossip.Config{
		Name: s.Node, Cluster: s.Cluster, Role: s.Role(), Version: d.Version, Weight: s.Weight, Requests: true,
		Bind: s.Bind, BindKey: "cluster.bind", Join: s.Join,
		Keys: s.Keys, Purpose: "gossip", Interval: s.GossipInterval(),
	}
	if s.Inside != nil {
		c.InsideMAC = s.Inside.OwnMAC.String()
	}
	if s.Mode.UsesOwnMAC() {
		c.MAC = s.MAC.String()
	}
	return c
}
