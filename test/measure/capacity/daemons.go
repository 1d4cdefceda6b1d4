package capacity

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/daemon/control"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	syncdapi "saru/internal/syncd/api"
	"saru/ipvs"
	"saru/test/lab"
)

const startTimeout = 90 * time.Second

// start makes the directors serve, and waits until they do.
func (s *site) start(ctx context.Context, o Options) error {
	key := filepath.Join(s.lab.Dir, "key")
	if err := os.WriteFile(key, []byte(seal.NewKey()+"\n"), 0o600); err != nil {
		return err
	}
	for i, d := range s.directors {
		var errs [3]error
		if s.System.usesKernelSync() {
			_, errs[0] = d.Run(ctx, "ipvsadm", "--start-daemon", []string{"master", "backup"}[i], "--mcast-interface", tapName)
		} else if s.System.HasDaemons() {
			d.syncd, errs[0] = d.startDaemon(ctx, o.Programs, "syncd", s.syncdConfig(d, key))
		}
		if s.System.floods() || s.System == Routed && !o.WithoutSaru {
			d.saru, errs[1] = d.startDaemon(ctx, o.Programs, "saru", s.saruConfig(d, key))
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
		if time.Now().After(deadline) || ctx.Err() != nil || errors.Is(err, errDaemonEnded) {
			return fmt.Errorf("the directors do not serve: %w", err)
		}
		if reason := err.Error(); reason != lastReason {
			lastReason = reason
			o.Say("waiting: " + strings.ReplaceAll(reason, "\n", "; "))
		}
	}
}

func (d *director) startDaemon(ctx context.Context, programs, name, config string) (*lab.Process, error) {
	path := filepath.Join(d.Dir, name+".toml")
	if err := os.WriteFile(path, []byte(config), 0o644); err != nil {
		return nil, err
	}
	return d.Start(ctx, name, []string{filepath.Join(programs, name), "run", "--config", path, "--log_facility", "-"}, lab.Options{})
}

func (d *director) socket(daemon string) string { return filepath.Join(d.Dir, daemon+".sock") }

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

func (s *site) syncdConfig(d *director, key string) string {
	peers := "[]"
	if s.System == Routed {
		peers = s.listPeers(d)
	}
	return fmt.Sprintf("[sync]\nnode = %q\ninterface = %q\npeers = %s\nkey_file = %q\n[control]\nsocket = %q\nsaru = %q\n",
		d.Name, tapName, peers, key, d.socket("syncd"), d.socket("saru"))
}

func (s *site) saruConfig(d *director, key string) string {
	share := fmt.Sprintf("interface = %q\nbackend = %q", tapName, s.System)
	if s.System == Routed {
		share = fmt.Sprintf("mode = \"routed\"\n[timing]\nlease = %q", settings.AdvisedRoutedLease)
	}
	return fmt.Sprintf("[cluster]\nnode = %q\nbind = \"%v:7946\"\njoin = %s\nkey_file = %q\n[share]\naddresses = [%q]\n%s\n[control]\nsocket = %q\nsyncd = %q\n",
		d.Name, d.addr, s.listPeers(d), key, vip, share, d.socket("saru"), d.socket("syncd"))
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

var errDaemonEnded = errors.New("has ended")

// readStates returns an error unless every director has its share or route, and mirrors.
func (s *site) readStates(ctx context.Context) ([]state, error) {
	states := make([]state, len(s.directors))
	for i, d := range s.directors {
		for _, p := range []*lab.Process{d.saru, d.syncd} {
			if p != nil && !isRunning(p) {
				return nil, fmt.Errorf("%s: %s %w; see its log", d.Name, p.Name, errDaemonEnded)
			}
		}
		if err := errors.Join(s.readSyncd(ctx, d, &states[i]), s.readSaru(ctx, d, &states[i])); err != nil {
			return nil, fmt.Errorf("%s: %w", d.Name, err)
		}
	}
	return states, nil
}

func isRunning(p *lab.Process) bool {
	select {
	case <-p.Done():
		return false
	default:
		return true
	}
}

func (s *site) readSyncd(ctx context.Context, d *director, to *state) error {
	if d.syncd == nil {
		return nil
	}
	var st syncdapi.Status
	if err := control.NewClient(d.socket("syncd")).Get(ctx, "/status", &st); err != nil {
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
	if d.saru == nil {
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
	if err := control.NewClient(d.socket("saru")).Get(ctx, "/status", &st); err != nil {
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
