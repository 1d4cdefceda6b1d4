package realipvs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/internal/command/setup/request"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	syncdapi "saru/internal/syncd/api"
	"saru/test/lib/cluster"
	"saru/test/lib/fixture/syncdtest"
	"saru/test/lib/lab"
	"saru/test/lib/labtest"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/testnet"
)

// waitTimeout is generous, because a guest loads some thirty modules for the first table.
const waitTimeout = 150 * time.Second

// defaultLease is saru's default. The guests can keep it, because their clock counts instructions.
const defaultLease = 300 * time.Millisecond

// clusterOptions are the settings in which the clusters of different tests differ.
type clusterOptions struct {
	// shareConfig has additional lines for [share].
	shareConfig string
	// modules are the kernel modules that the services need.
	modules []string
	// sysctls are set on every director.
	sysctls map[string]string
	// checkReady, if set, is a further condition for a director to count as ready.
	checkReady func(st api.Status) error
	// manualStart leaves it to the test to start the daemons.
	manualStart bool

	// ownBackend, if set, replaces the backend that the test would get.
	ownBackend lab.Backend
	// ownFastPath, if set, does the same for the fast path. With xdp the directors get bonds.
	ownFastPath lab.FastPath
	// resetDelay is saru's timing.reset_delay.
	resetDelay time.Duration
	// ownLease, if set, replaces the default lease.
	ownLease time.Duration
}

// An ipvsCluster is a lab whose directors run saru and syncd, and checkd if the test starts it.
type ipvsCluster struct {
	clusterOptions
	t       *testing.T
	lab     *lab.Lab
	cluster cluster.Cluster
	// bin has the programs that the next start of a daemon runs.
	bin released.Programs
	// checkd is the path of the checkd that startChecker runs.
	checkd string
	dir    string
	// outOfService has the names of the directors that are not expected to serve.
	outOfService map[string]bool

	// backends, fastPaths and sources are the configured values, by director.
	backends  map[string]lab.Backend
	fastPaths map[string]lab.FastPath
	sources   map[string]string
	// isFastPathConfirmed spares confirmFastPath further queries.
	isFastPathConfirmed bool
	// requestCount counts the connections of assertServedBy.
	requestCount int
}

// newIPVSCluster makes the lab and starts all daemons, or skips the test.
func newIPVSCluster(t *testing.T, topology lab.Topology, options clusterOptions) *ipvsCluster {
	t.Helper()
	need.IPVS(t, need.CountedClock)
	need.RealTime(t, "real daemons with leases")
	need.Modules(t, options.modules...)
	binDir := labtest.BuiltPrograms(t)
	s := &ipvsCluster{clusterOptions: options, t: t, checkd: filepath.Join(binDir, "checkd"), outOfService: map[string]bool{}}
	s.bin = released.Programs{Saru: filepath.Join(binDir, "saru"), Syncd: filepath.Join(binDir, "syncd")}
	s.backends, s.sources = map[string]lab.Backend{}, map[string]string{}
	s.fastPaths = map[string]lab.FastPath{}
	self, err := os.Executable()
	s.must(err)
	s.must(lab.Preload(s.bin.Saru, s.bin.Syncd, s.checkd, self))
	topology.HasBondsForXDP = options.ownFastPath == "xdp"
	s.lab = labtest.New(t, topology)
	s.dir = s.lab.Dir
	s.cluster = cluster.New(s.lab.Directors, binDir)
	t.Cleanup(func() {
		if t.Failed() {
			s.logDiagnostics()
		}
	})
	vips := []string{s.lab.Topology.VIP.String()}
	if topology.IPv6 {
		vips = append(vips, lab.VIP6.String())
	}
	flags := request.Request{ClusterName: s.lab.Topology.Name, VirtualAddrs: vips, Interface: s.lab.Directors[0].LANInterface(), Target: "ipvs"}
	s.must(s.cluster.Prepare(t.Context(), flags))
	for _, d := range s.lab.Directors {
		if !s.manualStart {
			s.startDirector(d)
		}
	}
	return s
}

func (s *ipvsCluster) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// closeAtEnd closes c when the test ends, unless stop is called first.
func (s *ipvsCluster) closeAtEnd(c io.Closer) (stop func() bool) {
	return context.AfterFunc(s.t.Context(), func() { c.Close() })
}

func (s *ipvsCluster) socketPath(d *lab.Director, daemon string) string {
	return filepath.Join(s.dir, d.Name+"-"+daemon+".sock")
}

// startDirector configures and starts a director's daemons.
func (s *ipvsCluster) startDirector(d *lab.Director) {
	s.t.Helper()
	for name, value := range s.sysctls {
		s.must(d.Sysctl(name, value))
	}
	for _, daemon := range []string{"syncd", "saru"} {
		s.startDaemon(d, daemon, "")
	}
}

// configPath returns the path of a daemon's configuration file.
func (s *ipvsCluster) configPath(d *lab.Director, daemon string) string {
	return s.cluster.Of(d).Path(daemon + ".toml")
}

// socketKeys makes a daemon use socketPath, where its state files outlast a power cut.
func (s *ipvsCluster) socketKeys(d *lab.Director, daemon string) string {
	other := map[string]string{"saru": "syncd", "syncd": "saru"}[daemon]
	return fmt.Sprintf("[control]\nsocket = %q\n%s = %q\n", s.socketPath(d, daemon), other, s.socketPath(d, other))
}

// startDaemon writes a daemon's file, and starts the daemon. The lines of extraConfig begin in
// [control].
func (s *ipvsCluster) startDaemon(d *lab.Director, daemon, extraConfig string) {
	s.t.Helper()
	var keys string
	if daemon == "syncd" {
		keys = fmt.Sprintf("kernel.source = %q", s.sourceFor(d))
	} else {
		if s.ownLease != 0 {
			keys = fmt.Sprintf("timing.lease = %q\n", s.ownLease)
		}
		if s.resetDelay != 0 { // The releases do not know the key.
			keys += fmt.Sprintf("timing.reset_delay = %q\n", s.resetDelay)
		}
		keys += fmt.Sprintf("[share]\nmode = %q\n", s.mode()) + s.backendFor(d).ConfigLines()
		keys += s.fastPathFor(d).ConfigLine() + s.shareConfig
	}
	s.must(s.cluster.Of(d).Configure(daemon, keys, s.socketKeys(d, daemon)+"metrics = ''\n"+extraConfig))
	s.startWithPresentFile(d, daemon)
}

// startWithPresentFile starts the saru or the syncd that s.bin names.
func (s *ipvsCluster) startWithPresentFile(d *lab.Director, daemon string) {
	s.t.Helper()
	own := s.cluster.Of(d)
	own.BinDir = filepath.Dir(map[string]string{"saru": s.bin.Saru, "syncd": s.bin.Syncd}[daemon])
	s.must(own.StartDaemon(s.t.Context(), daemon))
}

// process returns a program that runs on a director, or nil.
func (s *ipvsCluster) process(d *lab.Director, name string) *lab.Process {
	return s.cluster.Of(d).Process(name)
}

func (s *ipvsCluster) stopDaemon(d *lab.Director, daemon string) {
	s.t.Helper()
	s.must(s.cluster.Of(d).StopDaemon(daemon))
}

// runSaru runs a command of the saru that s.bin names, and returns its output.
func (s *ipvsCluster) runSaru(d *lab.Director, args ...string) string {
	s.t.Helper()
	own := s.cluster.Of(d)
	own.BinDir = filepath.Dir(s.bin.Saru)
	out, err := own.RunSaru(s.t.Context(), args...)
	s.must(err)
	return out
}

// drain makes a director give its share away, and waits until the others serve it.
func (s *ipvsCluster) drain(d *lab.Director) {
	s.t.Helper()
	s.runSaru(d, "drain")
	s.outOfService[d.Name] = true
	s.awaitAllBucketsServed()
}

// undrain ends a drain, and waits until the director has buckets again.
func (s *ipvsCluster) undrain(d *lab.Director) {
	s.t.Helper()
	s.runSaru(d, "undrain")
	delete(s.outOfService, d.Name)
	s.awaitAllBucketsServed()
}

// powerCut cuts a director's power, and waits until the others serve its buckets.
func (s *ipvsCluster) powerCut(d *lab.Director) {
	s.t.Helper()
	s.must(d.PowerCut())
	s.outOfService[d.Name] = true
	s.awaitAllBucketsServed()
}

// bootOneDirector boots the first director that is out of service, and waits until it serves.
func (s *ipvsCluster) bootOneDirector() {
	s.t.Helper()
	for _, d := range s.lab.Directors {
		if !s.outOfService[d.Name] {
			continue
		}
		s.must(d.Boot())
		s.startDirector(d)
		delete(s.outOfService, d.Name)
		s.awaitAllBucketsServed()
		return
	}
}

func (s *ipvsCluster) poweredDirectors() []*lab.Director {
	return slices.DeleteFunc(slices.Clone(s.lab.Directors), func(d *lab.Director) bool { return !d.Running() })
}

// servingDirectors returns the directors that have power and a share.
func (s *ipvsCluster) servingDirectors() []*lab.Director {
	return slices.DeleteFunc(slices.Clone(s.lab.Directors), func(d *lab.Director) bool { return s.outOfService[d.Name] })
}

// awaitAllBucketsServed waits until the serving directors have all buckets between them.
func (s *ipvsCluster) awaitAllBucketsServed() {
	s.t.Helper()
	began := time.Now()
	s.eventually("the share is whole", s.checkAllBucketsServed)
	s.t.Logf("%d directors share all buckets, after %v", len(s.servingDirectors()), time.Since(began).Round(time.Second))
	s.assertBackendAndSource()
}

// checkAllBucketsServed returns an error unless each serving director is ready and has
// buckets, and together they have all.
func (s *ipvsCluster) checkAllBucketsServed() error {
	sum := 0
	for _, d := range s.servingDirectors() {
		st, err := s.askSaru(d)
		if err == nil && s.checkReady != nil {
			err = s.checkReady(st)
		}
		if err != nil || st.State != "ready" || st.Share.OpenBuckets == 0 {
			return fmt.Errorf("%s: %s %s, %d buckets: %v", d.Name, st.State, st.StateReason, st.Share.OpenBuckets, err)
		}
		sum += st.Share.OpenBuckets
	}
	if sum != 256 {
		return fmt.Errorf("%d buckets in all", sum)
	}
	return nil
}

// ownerOf asks saru which director owns a flow such as "tcp 10.9.0.11:40000 10.9.0.100:80". It
// also returns saru's explanation.
func (s *ipvsCluster) ownerOf(flow string) (*lab.Director, api.FlowExplanation) {
	s.t.Helper()
	var e api.FlowExplanation
	f := strings.Fields(flow)
	if err := control.NewClient(s.socketPath(s.servingDirectors()[0], "saru")).Get(s.t.Context(), api.ExplainRequestPath(f[0], f[1], f[2]), &e); err != nil {
		s.t.Fatalf("explain %s: %v", flow, err)
	}
	i := slices.IndexFunc(s.lab.Directors, func(d *lab.Director) bool { return d.Name == e.Owner })
	if i < 0 {
		s.t.Fatalf("%s is explained as %+v", flow, e)
	}
	return s.lab.Directors[i], e
}

// awaitConnCount waits until the IPVS table of every serving director has exactly n entries
// that match.
func (s *ipvsCluster) awaitConnCount(what string, n int, matches func(lab.Conn) bool) {
	s.t.Helper()
	s.eventually("all directors know "+what, func() error {
		for _, d := range s.servingDirectors() {
			table, err := d.ConnTable()
			if err != nil {
				return err
			}
			if got := slices.DeleteFunc(table, func(c lab.Conn) bool { return !matches(c) }); len(got) != n {
				return fmt.Errorf("%s knows %d of %d: %v", d.Name, len(got), n, got)
			}
		}
		return nil
	})
}

// eventually polls f until it returns nil, and fails the test after waitTimeout.
func (s *ipvsCluster) eventually(what string, f func() error) {
	s.t.Helper()
	testnet.Poll(s.t, waitTimeout, 200*time.Millisecond, what, f)
}

func (s *ipvsCluster) runOn(n *lab.Node, argv ...string) string {
	s.t.Helper()
	return labtest.Run(s.t, n, argv...)
}

// askSaru returns the status of a director's saru, or an error while that does not answer.
func (s *ipvsCluster) askSaru(d *lab.Director) (st api.Status, err error) {
	err = control.NewClient(s.socketPath(d, "saru")).Get(s.t.Context(), "/status", &st)
	return st, err
}

// saruStatus returns the status of a saru that must answer.
func (s *ipvsCluster) saruStatus(d *lab.Director) api.Status {
	s.t.Helper()
	st, err := s.askSaru(d)
	if err != nil {
		s.t.Fatalf("%s: %v", d.Name, err)
	}
	return st
}

func (s *ipvsCluster) checkState(d *lab.Director, want string) error {
	st, err := s.askSaru(d)
	if err != nil || st.State != want {
		return errors.Join(fmt.Errorf("%v is %s (%s), want %s", d, st.State, st.StateReason, want), err)
	}
	return nil
}

// logDiagnostics logs each director's status and IPVS table.
func (s *ipvsCluster) logDiagnostics() {
	// The test's own context has ended by now.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, d := range s.lab.Directors {
		if !d.Running() {
			continue
		}
		var st api.Status
		err := control.NewClient(s.socketPath(d, "saru")).Get(ctx, "/status", &st)
		text, _ := json.MarshalIndent(st, "", " ")
		s.t.Logf("%s: %v %s", d.Name, err, text)
		for _, argv := range [][]string{{"cat", "/proc/net/ip_vs_conn"}, {"ipvsadm", "-Ln", "--stats"}, {s.bin.Syncd, "status", "--config", s.configPath(d, "syncd")}} {
			out, err := d.Run(ctx, argv...)
			s.t.Logf("%s: %v: %v\n%s", d.Name, argv, err, out)
		}
	}
}

// syncdStatus waits until a director's syncd answers, and returns its status.
func (s *ipvsCluster) syncdStatus(d *lab.Director) (st syncdapi.Status) {
	s.t.Helper()
	s.eventually(d.Name+"'s syncd answers", func() error {
		return control.NewClient(s.socketPath(d, "syncd")).Get(s.t.Context(), "/status", &st)
	})
	return st
}

// backendFor chooses the backend for the next start of d's saru.
func (s *ipvsCluster) backendFor(d *lab.Director) lab.Backend {
	b := cmp.Or(s.ownBackend, lab.TestedBackend(s.t.Name()))
	// XDP works only in mode flood.
	if s.mode() != "flood" {
		b = b.WithoutXDP()
	}
	s.backends[d.Name] = b
	return b
}

// sourceFor chooses the source for the next start of d's syncd.
func (s *ipvsCluster) sourceFor(d *lab.Director) string {
	source := syncdtest.Source()
	s.sources[d.Name] = source
	return source
}

// assertBackendAndSource asserts that the serving directors report the chosen backend and source.
func (s *ipvsCluster) assertBackendAndSource() {
	s.t.Helper()
	for _, d := range s.servingDirectors() {
		filter := s.saruStatus(d).Filter
		if err := errors.Join(
			// A fast path in XDP takes the filter there too.
			s.backends[d.Name].CheckInUse(filter.Backend, filter.XDP && s.fastPaths[d.Name] != "xdp"),
			lab.CheckSourceInUse(s.sources[d.Name], s.syncdStatus(d).Source),
		); err != nil {
			s.t.Errorf("%s: %v", d.Name, err)
		}
	}
}
