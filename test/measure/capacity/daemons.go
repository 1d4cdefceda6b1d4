package capacity

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/command/setup"
	"saru/internal/saru/settings"
	syncdapi "saru/internal/syncd/api"
	"saru/ipvs"
	"saru/test/cluster"
)

const startTimeout = 90 * time.Second

// start makes the directors serve, and waits until they do.
func (s *site) start(ctx context.Context, o Options) error {
	for i, d := range s.directors {
		d.BinDir = o.Programs
		var errs [3]error
		if s.System.usesKernelSync() {
			_, errs[0] = d.Run(ctx, "ipvsadm", "--start-daemon", []string{"master", "backup"}[i], "--mcast-interface", tapName)
		} else if s.System.HasDaemons() {
			errs[0] = s.startSyncd(ctx, d)
		}
		if s.System.floods() || s.System == Routed && !o.WithoutSaru {
			errs[1] = s.startSaru(ctx, d)
		} else {
			errs[2] = d.addVIP()
		}
		if err := errors.Join(errs[:]...); err != nil {
			return err
		}
	}
	for deadline, lastReason := time.Now().Add(startTimeout), ""; ; s.wait(time.Second) {
		_, err := s.readStates(ctx)
		if err == nil {
			return s.findSyncThreads()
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

// initFlags returns the flags of 'saru init' for the site's system.
func (s *site) initFlags() setup.Request {
	flags := setup.Request{VirtualAddrs: []string{vip.String()}, Target: "ipvs", IsRouted: s.System == Routed}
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

func (s *site) startSyncd(ctx context.Context, d *director) error {
	keys := fmt.Sprintf("sync.interface = %q", tapName)
	if s.System == Routed {
		keys += "\nsync.peers = " + s.listPeers(d)
	}
	return errors.Join(d.Configure("syncd", keys), d.StartDaemon(ctx, "syncd"))
}

func (s *site) startSaru(ctx context.Context, d *director) error {
	keys := fmt.Sprintf("cluster.bind = %q\ncluster.join = %s", d.addr, s.listPeers(d))
	if s.System != Routed {
		keys += fmt.Sprintf("\nshare.backend = %q", s.System)
	}
	return errors.Join(d.Configure("saru", keys), d.StartDaemon(ctx, "saru"))
}

// A state has a director's counters, of which a load compares two readings.
type state struct {
	// epoch changes when buckets move.
	epoch uint64
	// lostEvents counts what syncd lost between the kernel and the mirror.
	lostEvents         uint64
	records, datagrams uint64
	auditPasses        uint64
}

// readStates returns an error unless every director has its share or route, and mirrors.
func (s *site) readStates(ctx context.Context) ([]state, error) {
	states := make([]state, len(s.directors))
	for i, d := range s.directors {
		if err := d.CheckRunning("saru", "syncd"); err != nil {
			return nil, err
		}
		if err := errors.Join(s.readSyncd(ctx, d, &states[i]), s.readSaru(ctx, d, &states[i])); err != nil {
			return nil, fmt.Errorf("%s: %w", d.Name, err)
		}
	}
	return states, nil
}

func (s *site) readSyncd(ctx context.Context, d *director, to *state) error {
	if d.Process("syncd") == nil {
		return nil
	}
	var st syncdapi.Status
	if err := d.Ask(ctx, "syncd", "/status", &st); err != nil {
		return err
	}
	if !st.Synced || st.DegradedReason != "" || st.Source != "bpf" || len(st.Peers) != s.Directors-1 {
		return fmt.Errorf("syncd has source %s and %d peers; synced: %t; degraded: %q", st.Source, len(st.Peers), st.Synced, st.DegradedReason)
	}
	to.lostEvents = st.Kernel.RecordsDropped + st.Kernel.DroppedMirrorFull
	to.records, to.datagrams, to.auditPasses = st.Sent.Records, st.Sent.Datagrams, st.Audit.Passes
	return nil
}

func (s *site) readSaru(ctx context.Context, d *director, to *state) error {
	if d.Process("saru") == nil {
		return nil
	}
	if s.System == Routed {
		return d.Do(checkRoutePreferred)
	}
	var st struct {
		Epoch uint64
		Share struct {
			Total int `json:"buckets_total"`
			Open  int `json:"buckets"`
		}
		Filter struct{ Backend string }
	}
	if err := d.Ask(ctx, "saru", "/status", &st); err != nil {
		return err
	}
	if even := st.Share.Total / s.Directors; st.Share.Open < max(1, even) || st.Share.Open > even+1 || st.Filter.Backend != string(s.System) {
		return fmt.Errorf("saru has %d of %d buckets, with backend %s", st.Share.Open, st.Share.Total, st.Filter.Backend)
	}
	to.epoch = st.Epoch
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

// checkUndisturbed returns an error if buckets moved or syncd lost events between two readings.
func checkUndisturbed(before, after []state) error {
	for i := range before {
		if after[i].epoch != before[i].epoch {
			return fmt.Errorf("d%d: buckets have moved", i+1)
		}
		if lost := after[i].lostEvents - before[i].lostEvents; lost > 0 {
			return fmt.Errorf("d%d: syncd lost %d events", i+1, lost)
		}
	}
	return nil
}

// checkSampleMirrored returns an error unless every director's kernel has the connections
// that the generator left open, established and with the same real server.
func (s *site) checkSampleMirrored(g *generator) error {
	if len(g.sample) == 0 {
		return nil
	}
	servers := make([]map[netip.AddrPort]netip.AddrPort, len(s.directors))
	for i, d := range s.directors {
		servers[i] = map[netip.AddrPort]netip.AddrPort{}
		if err := d.Do(func() error {
			return ipvs.ReadConns(nil, func(e *ipvs.Entry) error {
				if ipvs.StateName(protocolTCP, false, e.State) == "ESTABLISHED" {
					servers[i][e.Key.Client] = e.Dest
				}
				return nil
			})
		}); err != nil {
			return err
		}
	}
	for _, conn := range g.sample {
		client := clientOf(g.first + uint32(conn))
		for i, d := range s.directors {
			if server, ok := servers[i][client]; !ok || server != servers[0][client] {
				return fmt.Errorf("%s: the kernel lacks the open connection of %v, or has another real server for it", d.Name, client)
			}
		}
	}
	return nil
}

// findSyncThreads assigns the kernel's sync threads to the directors. A thread's name has
// the serial number of its namespace, as in "ipvs-b:3:0", and the lab makes them in order.
func (s *site) findSyncThreads() error {
	if s.Cluster == s.plain() {
		return nil
	}
	threads := map[int][]int{}
	var namespaces []int
	for pid, name := range listProcesses() {
		var role rune
		var namespace int
		if _, err := fmt.Sscanf(name, "ipvs-%c:%d:", &role, &namespace); err == nil {
			threads[namespace] = append(threads[namespace], pid)
			namespaces = append(namespaces, namespace)
		}
	}
	slices.Sort(namespaces)
	if namespaces = slices.Compact(namespaces); len(namespaces) != len(s.directors) {
		return fmt.Errorf("%d namespaces have sync threads, want %d", len(namespaces), len(s.directors))
	}
	for i, d := range s.directors {
		d.syncThreads = threads[namespaces[i]]
	}
	return nil
}
