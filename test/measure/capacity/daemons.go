package capacity

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"saru/conntable"
	"saru/internal/command/setup/request"
	saruapi "saru/internal/saru/api"
	"saru/internal/saru/settings"
	syncdapi "saru/internal/syncd/api"
	"saru/ipvs"
	"saru/test/lib/cluster"
)

const startTimeout = 90 * time.Second

// start makes the directors serve, and waits until they do.
func (s *site) start(ctx context.Context, o Options) error {
	for _, d := range s.directors {
		d.BinDir = o.Programs
		if err := s.startDirector(ctx, d); err != nil {
			return fmt.Errorf("%s: %w", d.Name, err)
		}
	}
	for deadline, lastReason := time.Now().Add(startTimeout), ""; ; s.wait(time.Second) {
		_, err := s.readState(ctx)
		if err == nil {
			s.findSyncThreads()
			return s.assignClients(ctx)
		}
		if time.Now().After(deadline) || ctx.Err() != nil || errors.Is(err, cluster.ErrEnded) {
			return fmt.Errorf("the directors do not serve: %w", err)
		}
		if reason := err.Error(); reason != lastReason {
			lastReason = reason
			o.Say("waiting: " + strings.ReplaceAll(reason, "\n", "; "))
		}
	}
}

func (s *site) startDirector(ctx context.Context, d *director) error {
	isMeasured := d == s.measured()
	switch {
	case s.System.hasDaemons() && isMeasured:
		return errors.Join(s.startSyncd(ctx, d), s.startSaru(ctx, d))
	case s.System.hasDaemons():
		return errors.Join(s.startSimulatedSyncd(ctx, d), s.startSaru(ctx, d))
	case s.System.usesKernelSync():
		role := "backup"
		if isMeasured {
			role = "master"
		}
		if _, err := d.Run(ctx, "ipvsadm", "--start-daemon", role, "--mcast-interface", tapName); err != nil {
			return err
		}
	}
	return d.addVIP()
}

// initFlags returns the flags of 'saru init' for the site's system.
func (s *site) initFlags() request.Request {
	flags := request.Request{VirtualAddrs: []string{vip.String()}, Target: "ipvs", IsRouted: s.System == Routed}
	if !flags.IsRouted {
		flags.Interface = tapName
	}
	return flags
}

// listPeers returns the other directors' addresses in TOML.
func (s *site) listPeers(d *director) string {
	var peers []string
	for _, peer := range s.directors {
		if peer != d {
			peers = append(peers, fmt.Sprintf("%q", peer.addr))
		}
	}
	return "[" + strings.Join(peers, ", ") + "]"
}

// listNextHops returns one address for each director, in TOML.
func (s *site) listNextHops() string {
	var hops []string
	for i := range s.directors {
		hops = append(hops, fmt.Sprintf("%q", hostAddr(firstNextHopHost+i)))
	}
	return "[" + strings.Join(hops, ", ") + "]"
}

func (s *site) startSyncd(ctx context.Context, d *director) error {
	keys := fmt.Sprintf("sync.interface = %q", tapName)
	if s.System == Routed {
		keys += "\nsync.peers = " + s.listPeers(d)
	}
	if s.HasLongWindow {
		keys += fmt.Sprintf("\nsync.max_delay = %q", longWindow)
	}
	return errors.Join(d.Configure("syncd", keys), d.StartDaemon(ctx, "syncd"))
}

func (s *site) startSaru(ctx context.Context, d *director) error {
	keys := fmt.Sprintf("cluster.bind = %q\ncluster.join = %s", d.addr, s.listPeers(d))
	if s.System != Routed {
		keys += fmt.Sprintf("\nshare.mode = %q", s.System.mode())
	}
	switch {
	case s.System == FloodNft:
		keys += "\nshare.backend = 'nftables'"
	case s.System.hasBuckets() || s.System == Single:
		// 'saru init' writes this backend. checkServing sees that it takes BPF.
		keys += "\nshare.backend = 'auto'"
	}
	if s.FastPath == "xdp" && s.System == FloodBPF {
		keys += "\nshare.xdp = true"
	}
	if d != s.measured() {
		// Without a syncd, saru would wait for connections before it takes a share.
		keys += "\ntiming.delay = '0s'"
	} else if s.FastPath != "" {
		keys += fmt.Sprintf("\nshare.fast_path = %q", s.FastPath)
	}
	if s.System == Single {
		keys += fmt.Sprintf("\nshare.prefer = [%q]", s.measured().Name)
	}
	if s.System == Spread {
		keys += "\nshare.next_hops = " + s.listNextHops()
	}
	return errors.Join(d.Configure("saru", keys), s.addFurtherShares(d), d.StartDaemon(ctx, "saru"))
}

// addFurtherShares appends the shares of HasFurtherShares to the director's saru.toml. The measured
// share has the highest id, so that its packets meet the other shares' programs first.
func (s *site) addFurtherShares(d *director) error {
	if !s.HasFurtherShares {
		return nil
	}
	old, err := os.ReadFile(d.Path("saru.toml"))
	if err != nil {
		return err
	}
	text := strings.Replace(cluster.SetKeys(string(old), fmt.Sprint("share.id = ", furtherShares+1)), "\n[share]", "\n[[share]]", 1)
	for i := range furtherShares {
		text += fmt.Sprintf("\n[[share]]\nid = %d\naddresses = [%q]\ninterface = %q\nmode = 'single'\nbackend = 'auto'\ntarget = 'local'\n",
			i+1, hostAddr(firstShareHost+i), tapName)
	}
	return d.WriteFile("saru.toml", text)
}

// assignClients gives each director of a serving cluster the clients of its buckets, and lets the
// simulated syncds announce theirs.
func (s *site) assignClients(ctx context.Context) error {
	if s.System.hasBuckets() {
		d := s.measured()
		var table saruapi.BucketTable
		var config *settings.Config
		errRead := d.Do(func() (err error) { config, err = settings.Read(d.Path("saru.toml")); return err })
		if err := errors.Join(errRead, d.Ask(ctx, "saru", "/buckets", &table)); err != nil {
			return err
		}
		owners := make([]int, len(table.Buckets))
		for _, b := range table.Buckets {
			owners[b.Bucket] = slices.IndexFunc(s.directors, func(d *director) bool { return d.Name == b.Owner })
		}
		if slices.Contains(owners, -1) {
			return errors.New("a bucket has no owner")
		}
		division := config.Shares[0].Plan()
		s.clients = planClientsByBucket(s.Directors, &division, owners)
	}
	for i, d := range s.directors {
		if d.simulated != nil {
			if i < s.activeDirectors() {
				d.simulated.echo.Store(&echo{clients: s.clients, director: i, node: conntable.NodeIDOf(d.Name)})
			}
			// A starting syncd would have waited for a synced peer's checksums.
			d.simulated.session.SetSynced(true)
		}
	}
	return nil
}

// A state has the measured director's counters, of which a load compares two readings.
type state struct {
	// epoch changes when buckets move.
	epoch uint64
	syncdState
}

type syncdState struct {
	// lostEvents counts what syncd lost between the kernel and the mirror.
	lostEvents         uint64
	records, datagrams uint64
	auditPasses        uint64
	isWindowOpen       bool
}

// readState returns an error unless every director has its share or route, and syncd mirrors.
func (s *site) readState(ctx context.Context) (st state, err error) {
	if !s.System.hasDaemons() {
		return st, nil
	}
	for _, d := range s.directors {
		if err := d.CheckRunning("saru", "syncd"); err != nil {
			return st, err
		}
	}
	if st.syncdState, err = s.readSyncd(ctx); err != nil {
		return st, err
	}
	// The measured director is read last, so the epoch is its own.
	for _, d := range slices.Backward(s.directors) {
		if st.epoch, err = s.checkServing(ctx, d); err != nil {
			return st, fmt.Errorf("%s: %w", d.Name, err)
		}
	}
	return st, nil
}

func (s *site) readSyncd(ctx context.Context) (syncdState, error) {
	var st syncdapi.Status
	if err := s.measured().Ask(ctx, "syncd", "/status", &st); err != nil {
		return syncdState{}, err
	}
	if !st.Synced || st.DegradedReason != "" || st.Source != "bpf" || len(st.Peers) != s.Directors-1 {
		return syncdState{}, fmt.Errorf("syncd has source %s and %d peers; synced: %t; degraded: %q", st.Source, len(st.Peers), st.Synced, st.DegradedReason)
	}
	return syncdState{
		lostEvents: st.Kernel.RecordsDropped + st.Kernel.DroppedMirrorFull, records: st.Sent.Records, datagrams: st.Sent.Datagrams,
		auditPasses: st.Audit.Passes, isWindowOpen: st.Window.LengthMS > 0,
	}, nil
}

// A shareStatus is the part of saru's status that shows whether a share serves.
type shareStatus struct {
	Epoch uint64
	Share struct {
		Total  int `json:"buckets_total"`
		Open   int `json:"buckets"`
		Spread saruapi.SpreadStatus
	}
	Filter struct{ Backend string }
}

// checkServing returns an error unless the director has its share or route. The epoch is 0 in mode
// routed.
func (s *site) checkServing(ctx context.Context, d *director) (epoch uint64, err error) {
	if s.System == Routed {
		return 0, d.Do(checkRoutePreferred)
	}
	var all struct {
		shareStatus
		Shares []shareStatus
	}
	if err := d.Ask(ctx, "saru", "/status", &all); err != nil {
		return 0, err
	}
	st := all.shareStatus
	if s.HasFurtherShares {
		st = all.Shares[len(all.Shares)-1]
	}
	if s.System == Spread {
		return st.Epoch, checkHasNextHop(d.Name, st.Share.Spread.Addresses)
	}
	if s.System == Single && d != s.measured() {
		return st.Epoch, nil
	}
	if even := st.Share.Total / s.activeDirectors(); st.Share.Open < max(1, even) || st.Share.Open > even+1 || st.Filter.Backend != s.System.backend() {
		return 0, fmt.Errorf("saru has %d of %d buckets, with backend %s", st.Share.Open, st.Share.Total, st.Filter.Backend)
	}
	return st.Epoch, nil
}

func checkHasNextHop(director string, all []saruapi.DealtAddress) error {
	if !slices.ContainsFunc(all, func(a saruapi.DealtAddress) bool { return a.IsNextHop && a.Director == director }) {
		return errors.New("saru has no next hop")
	}
	return nil
}

// checkRoutePreferred looks where a routing daemon would.
func checkRoutePreferred() error {
	link, err := netlink.LinkByName(settings.FitInterface)
	if err != nil {
		return fmt.Errorf("%s: %w", settings.FitInterface, err)
	}
	addrs, err := netlink.AddrList(link, netlink.FAMILY_V4)
	if err == nil && len(addrs) == 0 {
		err = fmt.Errorf("%s has no address", settings.FitInterface)
	}
	return err
}

// checkUndisturbed returns an error if buckets moved, syncd lost events or its audit ran between
// two readings.
func checkUndisturbed(before, after state) error {
	switch {
	case after.epoch != before.epoch:
		return errors.New("buckets have moved")
	case after.lostEvents != before.lostEvents:
		return fmt.Errorf("syncd lost %d events", after.lostEvents-before.lostEvents)
	case after.auditPasses != before.auditPasses:
		return errAudited
	}
	return nil
}

// checkSampleMirrored returns an error unless the measured director's kernel has the connections
// that the generator left open, and each peer's echo of them, established and with the same real
// server. So the records have gone both ways.
func (s *site) checkSampleMirrored(g *generator) error {
	if len(g.sample) == 0 {
		return nil
	}
	servers := map[netip.AddrPort]netip.AddrPort{}
	if err := s.measured().Do(func() error {
		return ipvs.ReadConns(nil, func(e *ipvs.Entry) error {
			if ipvs.StateName(protocolTCP, false, e.State) == "ESTABLISHED" {
				servers[e.Key.Client] = e.Dest
			}
			return nil
		})
	}); err != nil {
		return err
	}
	for _, index := range g.sample {
		conn := g.first + uint32(index)
		for i, d := range s.directors[:s.activeDirectors()] {
			client := s.clients.clientOf(conn + uint32(i))
			if server, ok := servers[client]; !ok || server != servers[s.clients.clientOf(conn)] {
				return fmt.Errorf("the kernel lacks %s's open connection of %v, or has another real server for it", d.Name, client)
			}
		}
	}
	return nil
}

// findSyncThreads assigns the kernel's sync threads to the directors. Only the backup of a pair with
// the kernel's sync has one that is not the measured director's.
func (s *site) findSyncThreads() {
	for pid, name := range listProcesses() {
		d := s.measured()
		if s.System.usesKernelSync() && strings.HasPrefix(name, "ipvs-b:") {
			d = s.directors[1]
		}
		if strings.HasPrefix(name, "ipvs-") {
			d.syncThreads = append(d.syncThreads, pid)
		}
	}
}
