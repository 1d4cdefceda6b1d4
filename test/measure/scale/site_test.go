package scale

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	saruapi "saru/internal/saru/api"
	"saru/internal/saru/verdict"
	syncdapi "saru/internal/syncd/api"
	"saru/ipvs"
	"saru/test/lib/cluster"
	"saru/test/lib/lab"
	"saru/test/lib/labtest"
	"saru/test/lib/need"
	"saru/test/lib/released"
)

const (
	// bulkPort is the service with the large table, and timedPort that of the connections whose
	// way to the peer is timed.
	bulkPort  = 80
	timedPort = 82

	waitTimeout = 5 * time.Minute
	// statusInterval is the resolution of the times that depend on a daemon's status.
	statusInterval = 200 * time.Millisecond
)

var (
	vip     = netip.MustParseAddr("10.9.0.100")
	daemons = []string{"checkd", "syncd", "saru"}
)

// A site has two directors, two real servers, and one node for the router and all clients.
type site struct {
	*lab.Lab
	t         *testing.T
	system    system
	report    *report
	directors cluster.Cluster
	// owner has the clients, unless the directors share them.
	owner, standby *director
	// rawSocket sends the clients' packets.
	rawSocket int
}

type director struct {
	*cluster.Director
	t    *testing.T
	ipvs *ipvs.Client
}

// newSite builds the network and the services, and starts no daemon.
func newSite(t *testing.T, sys system, r *report) *site {
	need.Guest(t, need.CountedClock)
	need.BPF(t)
	need.Modules(t, "ip_vs", "ip_vs_wlc", "tun")
	labtest.Must(t, lab.Preload(os.Args[0]))
	services := []lab.Service{{Proto: "tcp", Port: bulkPort, Scheduler: "wlc"}, {Proto: "tcp", Port: timedPort, Scheduler: "wlc"}}
	l := labtest.New(t, lab.Topology{Directors: 2, RealServers: 2, Clients: 1, VIP: vip, Services: services})
	s := &site{Lab: l, t: t, system: sys, report: r, directors: cluster.New(l.Directors, copyPrograms(t, sys))}
	s.owner = s.setUpDirector(s.directors[0])
	s.standby = s.setUpDirector(s.directors[1])
	for _, server := range l.RealServers {
		s.setUpServer(server)
	}
	s.openRawSocket()
	return s
}

// findPrograms returns the folder with a system's daemons, or "" if it has none.
func findPrograms(t *testing.T, sys system) string {
	need.Prepared(t, "build")
	switch sys {
	case thisTree:
		return "../../../bin"
	case kernelSync:
		return ""
	}
	if string(sys) == released.Newest.Version {
		return filepath.Dir(released.Binaries(t, released.Newest).Saru)
	}
	t.Fatalf("the system %q is unknown; choose among tree, kernel and %s", sys, released.Newest.Version)
	return ""
}

// copyPrograms returns a folder in memory, because the clock leaps while a guest waits for a file.
func copyPrograms(t *testing.T, sys system) string {
	from := findPrograms(t, sys)
	if from == "" {
		return ""
	}
	dir := t.TempDir()
	for _, name := range daemons {
		labtest.Must(t, exec.Command("cp", filepath.Join(from, name), dir).Run())
	}
	return dir
}

func (s *site) setUpDirector(member *cluster.Director) *director {
	d := &director{Director: member, t: s.t}
	labtest.Run(s.t, d.Node, "ip", "route", "replace", "default", "via", s.Clients[0].Addr.String())
	labtest.Must(s.t, d.Do(func() (err error) {
		d.ipvs, err = ipvs.Dial()
		return err
	}))
	s.t.Cleanup(func() {
		// The threads' sockets would keep the namespace. A thread that does not run is no error here.
		_ = d.ipvs.StopDaemon(ipvs.Master)
		_ = d.ipvs.StopDaemon(ipvs.Backup)
		labtest.Must(s.t, d.ipvs.Close())
	})
	return d
}

// setUpServer makes a real server answer checks and probes, and drop the clients' packets early.
func (s *site) setUpServer(n *lab.Node) {
	labtest.Run(s.t, n, "nft", "add table netdev t; add chain netdev t c { type filter hook ingress device eth0 priority 0; };",
		"add rule netdev t c ip saddr", clientNetwork, "drop")
	for _, port := range []int{bulkPort, timedPort} {
		listener := labtest.Listen(s.t, n, "tcp4", fmt.Sprint(":", port))
		go func() {
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				conn.Close()
			}
		}()
	}
}

// writeFiles runs 'saru init' with further flags.
func (s *site) writeFiles(flags ...string) {
	flags = append(flags, "--servers", fmt.Sprintf("%v,%v", s.RealServers[0].Addr, s.RealServers[1].Addr),
		"--address", fmt.Sprint(vip, ":", bulkPort), "--address", fmt.Sprint(vip, ":", timedPort))
	labtest.Must(s.t, s.directors.SetUp(s.t.Context(), flags...))
}

// record also prints the cell, so that an interrupted run leaves what it has measured.
func (s *site) record(row, format string, args ...any) {
	s.t.Helper()
	text := fmt.Sprintf(format, args...)
	s.t.Logf("%s: %s", row, text)
	s.report.setCell(row, text)
}

func (s *site) await(what string, interval time.Duration, holds func() bool) {
	s.t.Helper()
	for start := time.Now(); !holds(); time.Sleep(interval) {
		if time.Since(start) > waitTimeout {
			s.t.Fatalf("waited %v in vain until %s", waitTimeout, what)
		}
	}
}

func (s *site) awaitHealthy() {
	s.t.Helper()
	s.await("the cluster is healthy", time.Second, func() bool { return s.owner.isHealthy() && s.standby.isHealthy() })
	labtest.Must(s.t, lab.CheckSourceInUse("bpf", s.owner.readSyncdStatus().Source))
}

func (d *director) startDaemons(names ...string) {
	for _, name := range names {
		labtest.Must(d.t, d.StartDaemon(d.t.Context(), name))
	}
}

// readStatus leaves status as it is while a starting daemon does not answer.
func (d *director) readStatus(daemon string, status any) {
	labtest.Must(d.t, d.CheckRunning(daemons...))
	_ = d.Ask(d.t.Context(), daemon, "/status", status)
}

func (d *director) readSyncdStatus() (status syncdapi.Status) {
	d.readStatus("syncd", &status)
	return status
}

func (d *director) isSynced() bool { return d.readSyncdStatus().Synced }

func (d *director) hasClients() bool {
	var status saruapi.Status
	d.readStatus("saru", &status)
	return status.Share.OpenBuckets > 0
}

func (d *director) isHealthy() bool {
	var status saruapi.Status
	d.readStatus("saru", &status)
	return status.Verdict != nil && status.Verdict.Level == verdict.Healthy
}

// countConns returns the number of a service's established connections in the kernel.
func (d *director) countConns(port uint16) (n int) {
	servers, err := d.ipvs.Dests(serviceAt(port))
	labtest.Must(d.t, err)
	for _, server := range servers {
		n += int(server.Active)
	}
	return n
}
