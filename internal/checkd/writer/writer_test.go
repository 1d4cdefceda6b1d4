package writer

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"golang.org/x/sys/unix"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/loader"
	"saru/ipvs"
	"saru/test/lib/fixture/writertest"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

var epoch = time.Unix(1e9, 0)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// realKernel returns IPVS in a new namespace, and ipvsadm for it.
func realKernel(t *testing.T) (c *ipvs.Client, ipvsadm func(args string) string) {
	need.Kernel(t, need.Plain)
	need.Modules(t, "ip_vs")
	ns := testnet.NewNamespace(t)
	testnet.LinkUp(t, testnet.Handle(t, ns), "lo")
	err := testnet.Within(ns, func() (err error) { c, err = ipvs.Dial(); return err })
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c, func(args string) string {
		var out []byte
		if err := testnet.Within(ns, func() (err error) {
			out, err = exec.Command("ipvsadm", strings.Fields(args)...).CombinedOutput()
			return err
		}); err != nil {
			t.Fatalf("ipvsadm %s: %v: %s", args, err, out)
		}
		return string(out)
	}
}

func onBothKernels(t *testing.T, test func(*testing.T, Kernel)) {
	t.Run("model", func(t *testing.T) { test(t, new(writertest.Kernel)) })
	t.Run("IPVS", func(t *testing.T) { k, _ := realKernel(t); test(t, k) })
}

// healthyEntry returns the healthy table of one [[service]], whose lines end with ";".
func healthyEntry(t *testing.T, keys string) *health.Entry {
	t.Helper()
	return entryInState(t, health.Assume(health.Up), keys)
}

func entryInState(t *testing.T, st *health.State, keys string) *health.Entry {
	t.Helper()
	l := loader.Loader{Files: fstest.MapFS{"f": {Data: []byte("[[service]]\n" + strings.ReplaceAll(keys, ";", "\n"))}}}
	r, err := l.Load(t.Context(), "f")
	must(t, err)
	return &r.Table(st, epoch)[0]
}

// expectInKernel asserts that a new Writer finds exactly want in the kernel, and changes nothing.
func expectInKernel(t *testing.T, k Kernel, want *health.Entry) {
	t.Helper()
	w := New(k)
	must(t, errors.Join(w.ReadServices(), w.ReadServers(want.ID, epoch)))
	got, _ := w.Service(want.ID)
	shown := PreviewKernelEntry(want)
	shown.Rows = slices.DeleteFunc(shown.Rows, func(r health.Row) bool { return r.Absent })
	if got.Virtual != shown.Virtual || !slices.EqualFunc(got.Servers, shown.Rows, func(s Server, r health.Row) bool { return s.Real == r.Real }) {
		t.Fatalf("the kernel has\n%+v, want\n%+v", got, want)
	}
	if want.Scheduler == "mh" && slices.ContainsFunc(want.Rows, func(r health.Row) bool { return r.Weight == 0 }) {
		_, err := w.Set(want, epoch) // The first Set defines the weights that mh remembers.
		must(t, errors.Join(err, w.ReadServers(want.ID, epoch)))
	}
	if made, err := w.Set(want, epoch); made > 0 || err != nil {
		t.Fatalf("%d needless changes, error %v", made, err)
	}
}

// Reading agrees with ipvsadm's writing. TestAnyTableIsChangedIntoAnyOtherInPlace shows that
// writing agrees with reading.
func TestWriterAdoptsATableMadeByIpvsadm(t *testing.T) {
	need.Long(t)
	need.IPVS(t, need.Plain)
	k, ipvsadm := realKernel(t)
	for _, c := range []struct{ id, service, server, keys string }{
		{"-t 10.0.0.1:80", "-s sh -b sh-port -p 70 -M 255.255.240.0", "10.1.0.1:81 -m -w 7 -x 9 -y 5", "listen='10.0.0.1:80'; scheduler='sh'; flags='sh-port'; persistent='70s'; netmask='20'; servers='10.1.0.1:81 forward=nat weight=7 upper=9 lower=5'"},
		{"-u 10.0.0.1:53", "-s rr -o -b flag-1,flag-3", "10.1.0.1 -i --tun-type gue --tun-port 6080 --tun-remcsum", "listen='10.0.0.1:53'; protocol='udp'; scheduler='rr'; one_packet=true; flags=['flag-1','flag-3']; forward='gue:6080+remcsum'; servers='10.1.0.1'"},
		{"-u 10.0.0.1:5060", "-p 60 --pe sip", "[2001:db8::2]:5060 -i", "listen='10.0.0.1:5060'; protocol='udp'; persistent='1m'; persistence_engine='sip'; forward='tun'; servers='2001:db8::2'"},
		{"--sctp-service [2001:db8::1]:9", "-p 60 -M 56", "[2001:db8::2]:9 -g", "listen='[2001:db8::1]:9'; protocol='sctp'; persistent='1m'; netmask='56'; servers='2001:db8::2'"},
		{"-f 5", "", "10.1.0.1 -i --tun-type gre --tun-csum", "mark=5; forward='gre+csum'; servers='10.1.0.1'"},
		{"-f 5 -6", "", "[2001:db8::2]:80 -g", "mark=5; ipv6=true; servers='[2001:db8::2]:80'"},
	} {
		ipvsadm("-A " + c.id + " " + c.service)
		ipvsadm("-a " + c.id + " -r " + c.server)
		expectInKernel(t, k, healthyEntry(t, c.keys))
	}
}

// An inPlaceChecker fails the test at a change that would break connections without need.
type inPlaceChecker struct {
	Kernel
	t    *testing.T
	want *health.Entry
}

func (s *inPlaceChecker) Apply(changes []ipvs.Change) (map[int]error, error) {
	for i, c := range changes {
		row, stays := s.want.Row(c.Dest.Addr)
		stays = stays && (row.Weight > 0 || s.want.Scheduler != "dh")
		moves := serviceRules{Virtual: &s.want.Virtual}.hasHashingScheduler() && i+1 < len(changes) && changes[i+1].Op == ipvs.AddDest && changes[i+1].Dest.Addr == c.Dest.Addr
		if c.Op == ipvs.DeleteService || c.Op == ipvs.DeleteDest && stays && !moves {
			s.t.Errorf("not in place: %+v", c)
		}
	}
	return s.Kernel.Apply(changes)
}

func TestAnyTableIsChangedIntoAnyOtherInPlace(t *testing.T) {
	onBothKernels(t, func(t *testing.T, k Kernel) {
		random := rand.New(rand.NewPCG(1, 2))
		pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
		schedulers := strings.Fields("rr wrr lc wlc lblc lblcr dh sh mh sed nq fo ovf twos")
		if _, real := k.(*ipvs.Client); real {
			schedulers = slices.DeleteFunc(schedulers, func(s string) bool { return exec.Command("modprobe", "ip_vs_"+s).Run() != nil })
			t.Log("this kernel's schedulers:", schedulers)
		}
		s := &inPlaceChecker{Kernel: k, t: t}
		w := New(s)
		for i := range 140 {
			id, network := pick("listen='10.0.0.1:80'", "listen='10.0.0.1:80'; protocol='udp'; one_packet="+pick("true", "false"), "mark=5"), "10.1.0."
			if i%3 == 0 {
				id, network = pick("listen='[2001:db8::1]:80'; protocol='sctp'", "mark=5; ipv6=true"), "2001:db8:1::"
			}
			var servers string
			for _, n := range random.Perm(6)[:random.IntN(6)] {
				servers += fmt.Sprintf("'%s%d weight=%d forward=%s %s',", network, n+1, random.IntN(3),
					pick("dr", "nat", "tun", "gre", "gre+csum", "gue:6080", "gue:9+remcsum"), pick("", "upper=9", "upper=9 lower=4"))
			}
			s.want = healthyEntry(t, fmt.Sprintf("%s; scheduler='%s'; flags=[%s]; %s; servers=[%s]", id, schedulers[i%len(schedulers)],
				pick("", "'flag-1'", "'flag-2','flag-3'"), pick("", "persistent='9s'; netmask='23'", "persistent='1h'; persistence_engine='sip'"), servers))
			for _, now := range []time.Time{epoch, epoch.Add(MaxLeavingTime)} {
				_, err := w.Set(s.want, now)
				must(t, err)
			}
			expectInKernel(t, k, s.want)
		}
		w = New(k)
		must(t, errors.Join(w.Delete(s.want.ID), w.Delete(s.want.ID), w.ReadServices()))
		if _, there := w.Service(s.want.ID); there || w.ServiceCount() != 4 {
			t.Errorf("after a deletion: %v", w.ServiceIDs())
		}
	})
}

func TestRefusedChangeDoesNotBlockOtherChanges(t *testing.T) {
	onBothKernels(t, func(t *testing.T, k Kernel) {
		w := New(k)
		set := func(want *health.Entry, changes int, refusal error) {
			t.Helper()
			if made, err := w.Set(want, epoch); made != changes || !errors.Is(err, refusal) {
				t.Fatalf("%d changes and %v, want %d and %v", made, err, changes, refusal)
			}
		}
		want := healthyEntry(t, "listen='10.0.0.1:80'; scheduler='missing'; servers='10.1.0.1-200'")
		set(want, 0, unix.ENOENT)
		want.Scheduler, want.Rows[100].Lower = "rr", 1
		set(want, 200, unix.ERANGE)
		want.Scheduler, want.Rows[100].Lower = "missing", 0
		set(want, 1, unix.ENOENT)
		set(want, 0, unix.ENOENT)
		want.Scheduler = "rr"
		expectInKernel(t, k, want)
	})
}

func TestWeightsRiseBeforeOthersFall(t *testing.T) {
	have := diff(nil, Service{}, healthyEntry(t, "mark=1; servers=['10.1.0.1-2', '10.1.0.3 weight=0']"), diffConditions{now: epoch}).resultingService
	changes := diff(nil, have, healthyEntry(t, "mark=1; servers=['10.1.0.2 weight=0', '10.1.0.3-4']"), diffConditions{now: epoch}).changes
	if !slices.EqualFunc(changes, []uint32{1, 1, 0, 0}, func(c ipvs.Change, weight uint32) bool { return c.Dest.Weight == weight }) {
		t.Errorf("%+v", changes)
	}
}

func TestLeavingServerKeepsItsConnections(t *testing.T) {
	for _, c := range []struct {
		keys             string
		why              health.Reason
		active, inactive uint32
		stays            time.Duration
	}{
		{"", "", 1, 0, MaxLeavingTime},
		{"", "", 0, 1, time.Second},
		{"protocol='udp'", "", 0, 1, 0},
		{"protocol='udp'; one_packet=true", "", 0, 1, MaxLeavingTime},
		{"persistent='1m'", "", 1, 0, MaxLeavingTime},
		{"", health.NoQuorum, 1, 0, MaxLeavingTime},
		{"", health.Standby, 1, 0, MaxLeavingTime},
		{"persistent='1m'", health.Standby, 1, 0, MaxLeavingTime},
		{"", health.Failed, 1, 0, 0},
		{"scheduler='sh'", "", 1, 0, 0},
		{"scheduler='sh'; flags='sh-fallback'", "", 1, 0, MaxLeavingTime},
		{"scheduler='sh'; flags='sh-fallback'", "", 0, 1, time.Second},
		{"scheduler='mh'", "", 1, 0, MaxLeavingTime},
	} {
		want := healthyEntry(t, "listen='10.0.0.1:80';"+c.keys)
		server := health.Real{Addr: netip.MustParseAddrPort("10.1.0.1:80"), Weight: 1}
		if c.why != "" {
			want.Rows = []health.Row{{Real: server, Reason: c.why, Absent: true}}
		}
		have := Service{Virtual: want.Virtual, Servers: []Server{{Real: server, ActiveConns: c.active, InactiveConns: c.inactive}}}
		for after := time.Duration(0); after <= c.stays; after += time.Second {
			have.ReadAt = epoch.Add(after)
			have = diff(nil, have, want, diffConditions{now: have.ReadAt, mayReorder: true}).resultingService
			if s, there := have.Server(server.Addr); there != (after < c.stays) || s.Weight > 0 {
				t.Fatalf("%+v: after %v: %+v", c, after, have.Servers)
			}
		}
	}
}

func TestServerThatIsLeavingOnAPeerIsAddedWhereItWouldHaveStayed(t *testing.T) {
	for _, c := range []struct {
		keys    string
		why     health.Reason
		isAdded bool
	}{
		{"", "", true},
		{"", health.Standby, true},
		{"scheduler='mh'", "", true},
		{"", health.Failed, false},
		{"scheduler='sh'", "", false},
		{"persistent='1m'", "", true},
	} {
		want := healthyEntry(t, "listen='10.0.0.1:80';"+c.keys)
		server := health.Real{Addr: netip.MustParseAddrPort("10.1.0.1:80"), Forward: health.Tunneling, Tunnel: health.Tunnel{Type: "gue", Port: 6080}}
		if c.why != "" {
			want.Rows = []health.Row{{Real: server, Reason: c.why, Absent: true}}
		}
		var have Service
		// The peer's last announcements outlast the server's time, and must not bring it back.
		for after := time.Minute; after <= MaxLeavingTime+3*time.Second; after += time.Second {
			have.ReadAt = epoch.Add(after)
			conditions := diffConditions{now: have.ReadAt, mayReorder: true, leavingOnPeers: []core.LeavingServer{{Service: want.ID, Real: server, Since: epoch}}}
			have = diff(nil, have, want, conditions).resultingService
			s, isThere := have.Server(server.Addr)
			if isThere != (c.isAdded && after < MaxLeavingTime) || isThere && s.Real != server {
				t.Fatalf("%+v: after %v: %+v", c, after, have.Servers)
			}
		}
	}
}
