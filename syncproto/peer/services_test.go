package peer

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/daemon/older"
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
)

func driftOf(t *testing.T, s *Session) []string {
	t.Helper()
	peers := s.Peers()
	if len(peers) != 1 {
		t.Fatalf("%d peers", len(peers))
	}
	return peers[0].Drift
}

func TestLastingServiceDifferencesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(1)
		kr := parseKeys(t, keyA)
		a, _ := newTestSession(t, kr, "d1", network.Node(1))
		b, _ := newTestSession(t, kr, "d2", network.Node(2))
		web := []ServiceItem{{"10.9.0.100:80/tcp", "wlc"}, {"10.9.0.100:80/tcp to 10.9.0.21:80", "weight 1, gate"}}
		a.SetServices(web)
		b.SetServices([]ServiceItem{web[1], web[0]})
		runAll(t, a)
		runAll(t, b)
		time.Sleep(time.Minute)
		if d := append(driftOf(t, a), driftOf(t, b)...); len(d) > 0 {
			t.Errorf("equal services are said to differ: %q", d)
		}
		// One node's health check is some seconds ahead, which does not count as a difference.
		web[1].Value = "weight 0, gate"
		a.SetServices(web)
		time.Sleep(5 * time.Second)
		b.SetServices(web)
		for range 60 {
			time.Sleep(time.Second)
			if d := append(driftOf(t, a), driftOf(t, b)...); len(d) > 0 {
				t.Fatalf("a difference of 5 s is reported: %q", d)
			}
		}
		web[1].Value = "weight 5, gate"
		b.SetServices(append(web, ServiceItem{"fwmark 5", "rr"}))
		time.Sleep(20 * time.Second)
		if got, want := driftOf(t, a), []string{
			"10.9.0.100:80/tcp to 10.9.0.21:80: weight 0, gate here, weight 5, gate on d2", "fwmark 5: only on d2",
		}; !reflect.DeepEqual(got, want) {
			t.Errorf("d1 says %q, want %q", got, want)
		}
		if here, there := b.Peers()[0].OnlyThere, a.Peers()[0].OnlyThere; here != nil || !reflect.DeepEqual(there, []string{"fwmark 5"}) {
			t.Errorf("only d1 has %q, and only d2 has %q", here, there)
		}
		if got := older.FindOnlyThere(driftOf(t, a), "d2"); !reflect.DeepEqual(got, []string{"fwmark 5"}) {
			t.Errorf("a released saru finds that only d2 has %q", got)
		}
		if got := driftOf(t, b); len(got) != 2 || got[1] != "fwmark 5: only here" {
			t.Errorf("d2 says %q", got)
		}
		a.SetServices(append(web, ServiceItem{"fwmark 5", "rr"}))
		time.Sleep(time.Second)
		if d := append(driftOf(t, a), driftOf(t, b)...); len(d) > 0 {
			t.Errorf("equal again, and said to differ: %q", d)
		}
		// d1 still has the list of d2, which must not shorten the grace period.
		a.SetServices(web)
		time.Sleep(servicesGracePeriod - time.Millisecond)
		if st := a.Peers()[0]; st.Drift != nil || st.OnlyThere != nil {
			t.Errorf("a second difference is reported early: %q, %q", st.Drift, st.OnlyThere)
		}
		time.Sleep(2 * time.Millisecond)
		if got, want := driftOf(t, a), []string{"fwmark 5: only on d2"}; !slices.Equal(got, want) {
			t.Errorf("after the grace period d1 says %q, want %q", got, want)
		}
	})
}

// The digests stay different, as with node ports. A service that is removed on both nodes must not
// count as lacking for long, although the peer's list was fetched just before.
func TestRemovedServiceIsNotReportedBesideLastingDifference(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, kr := peertest.New(1), parseKeys(t, keyA)
		a, _ := newTestSession(t, kr, "d1", network.Node(1))
		b, _ := newTestSession(t, kr, "d2", network.Node(2))
		web := ServiceItem{"10.9.0.100:80/tcp", "wlc"}
		ours, theirs := ServiceItem{"fwmark 5", "rr"}, ServiceItem{"fwmark 5", "wlc"}
		a.SetServices([]ServiceItem{ours, web})
		b.SetServices([]ServiceItem{theirs, web})
		runAll(t, a)
		runAll(t, b)
		for len(a.Peers()) == 0 || driftOf(t, a) == nil {
			time.Sleep(heartbeatInterval)
		}
		a.SetServices([]ServiceItem{ours})
		b.SetServices([]ServiceItem{theirs})
		time.Sleep(servicesGracePeriod)
		if st := a.Peers()[0]; len(st.Drift) != 1 || st.OnlyThere != nil {
			t.Errorf("d1 says %q, and tells saru that it lacks %q", st.Drift, st.OnlyThere)
		}
	})
}

// Both nodes remove a service while they do not hear each other. d1 has a list of d2 from an earlier
// difference, which must not count at the return.
func TestServiceRemovedDuringSilenceIsNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, a, b, _ := runPair(t)
		web, mail := ServiceItem{"10.9.0.100:80/tcp", "wlc"}, ServiceItem{"10.9.0.100:25/tcp", "wlc"}
		a.SetServices([]ServiceItem{web})
		b.SetServices([]ServiceItem{web, mail})
		time.Sleep(2 * servicesGracePeriod)
		a.SetServices([]ServiceItem{web, mail})
		network.SetLoss(1)
		a.SetServices([]ServiceItem{web})
		b.SetServices([]ServiceItem{web})
		time.Sleep(2*servicesAnnounceInterval + time.Second)
		network.SetLoss(0)
		for range 2 * servicesGracePeriod / heartbeatInterval {
			time.Sleep(heartbeatInterval)
			if st := a.Peers()[0]; st.OnlyThere != nil {
				t.Fatalf("d1 tells saru that it lacks %q", st.OnlyThere)
			}
		}

		// A difference that is still there after a silence is reported again.
		network.SetLoss(1)
		b.SetServices([]ServiceItem{web, mail})
		time.Sleep(2*servicesAnnounceInterval + time.Second)
		network.SetLoss(0)
		time.Sleep(servicesAnnounceInterval + servicesGracePeriod)
		if got := a.Peers()[0].OnlyThere; !slices.Equal(got, []string{mail.Name}) {
			t.Errorf("d1 tells saru that it lacks %q, want %q", got, mail.Name)
		}
	})
}

// The real servers come first by name, and are more than a report holds.
func TestManyDifferingServersHideNoLackingService(t *testing.T) {
	const lacking = "10.9.0.101:80/tcp"
	theirs := map[string]string{lacking: "wlc"}
	for i := range 3 * maxReportedServiceDifferences {
		theirs[fmt.Sprintf("10.9.0.100:80/tcp to 10.9.0.21:%d", 8000+i)] = "weight 1, gate"
	}
	if _, onlyThere := describeDifferences(nil, theirs, "d2"); !slices.Contains(onlyThere, lacking) {
		t.Errorf("saru is not told of %s, only of %d real servers", lacking, len(onlyThere))
	}
}

// The stored list and the reported differences are bounded and printable, whatever a peer
// sends.
func TestServiceDifferencesAreBoundedAndPrintable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(2)
		kr := parseKeys(t, keyA)
		a, _ := newTestSession(t, kr, "d1", network.Node(1))
		b, _ := newTestSession(t, kr, "d2", network.Node(2))
		var many []ServiceItem
		for i := range 2 * maxServiceItems {
			many = append(many, ServiceItem{fmt.Sprintf("service %05d \x1b[2J", i), strings.Repeat("x", 300)})
		}
		a.SetServices([]ServiceItem{{"one", "rr"}})
		b.SetServices(many)
		runAll(t, a)
		runAll(t, b)
		time.Sleep(30 * time.Second)
		d := driftOf(t, a)
		if len(d) != maxReportedServiceDifferences+1 || d[maxReportedServiceDifferences] != fmt.Sprintf("and %d more", maxServiceItems+1-maxReportedServiceDifferences) {
			t.Fatalf("%d lines, the last %q", len(d), d[len(d)-1])
		}
		for _, line := range d {
			if strings.ContainsRune(line, '\x1b') {
				t.Fatalf("%q goes to a terminal", line)
			}
		}
	})
}

// manyItems returns services with 8 real servers each. Each value of kernel gives another
// order.
func manyItems(services int, kernel uint64) []ServiceItem {
	var items []ServiceItem
	for i := range services {
		name := fmt.Sprintf("10.9.%d.%d:80/tcp", i>>8, i&255)
		items = append(items, ServiceItem{name, "wlc"})
		for j := range 8 {
			items = append(items, ServiceItem{fmt.Sprintf("%s to 10.9.0.%d:80", name, j), "weight 1, gate"})
		}
	}
	rand.New(rand.NewPCG(kernel, 0)).Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	return items
}

// Directors with the same services have the same digest, in whatever order their kernels list
// the services, and however many there are.
func TestServiceDigestIgnoresOrder(t *testing.T) {
	for _, services := range []int{100, maxServiceItems / 9, maxServiceItems/9 + 1, 2000, 5000} {
		a, b := newServiceList(manyItems(services, 1)), newServiceList(manyItems(services, 2))
		if a.digest != b.digest || len(a.items) > maxServiceItems {
			differences, _ := describeDifferences(a.items, b.items, "d2")
			t.Errorf("%d services: digests %x and %x of %d items; differences %.3q", services, a.digest, b.digest, len(a.items), differences)
		}
	}
}

// While both lists are unchanged, a further digest does not cause another comparison.
func TestUnchangedServiceListsAreComparedOnce(t *testing.T) {
	s, _ := newTestSession(t, parseKeys(t, keyA), "d1", peertest.New(1).Node(1))
	s.SetServices([]ServiceItem{{"one", "rr"}})
	theirs := newServiceList([]ServiceItem{{"two", "rr"}})
	p := &peerState{node: conntable.NodeIDOf("d2"), name: "d2"}
	p.services.list = theirs
	s.peers[p.node] = p
	hear := func(digest uint64) *string {
		t.Helper()
		// The first digest only notes when the difference began.
		for range 2 {
			c, err := new(header).parse(appendServicesDigest(nil, p.node, digest))
			if err != nil {
				t.Fatal(err)
			}
			s.onServices(p.node, p.bootID, &c)
			if since := &p.services.differsSince; !since.IsZero() {
				*since = since.Add(-servicesGracePeriod)
			}
		}
		if len(p.services.differences) == 0 {
			return nil
		}
		return &p.services.differences[0]
	}
	first := hear(theirs.digest)
	if first == nil {
		t.Fatal("no difference is reported")
	}
	if hear(theirs.digest) != first {
		t.Error("the same lists were compared again")
	}
	s.SetServices([]ServiceItem{{"three", "rr"}})
	if now := hear(theirs.digest); now == nil || now == first || *now != "three: only here" {
		t.Errorf("after a change here: %q", p.services.differences)
	}
	if hear(s.ownServices.digest) != nil {
		t.Errorf("equal lists differ: %q", p.services.differences)
	}
	if hear(theirs.digest) == nil {
		t.Error("no difference is reported when there is one again")
	}
}

// A dialCounter is a Transport that counts the streams that its node opens.
type dialCounter struct {
	*peertest.Node
	dialled atomic.Int32
	// only, unless nil, is the one address that can be dialled.
	only atomic.Pointer[netip.AddrPort]
}

func (d *dialCounter) Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	d.dialled.Add(1)
	if only := d.only.Load(); only != nil && *only != to {
		return nil, syscall.ECONNREFUSED
	}
	return d.Node.Dial(ctx, to)
}

// A node that differs from several equal peers fetches their list once, and reports the
// differences for each peer.
func TestEqualServiceListsAreFetchedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes = 8
		network, kr := peertest.New(3), parseKeys(t, keyA)
		var first *dialCounter
		var all []*Session
		for i := range nodes {
			d := &dialCounter{Node: network.Node(i + 1)}
			s, _ := newTestSession(t, kr, fmt.Sprintf("d%d", i+1), d)
			s.SetServices([]ServiceItem{{"web", "rr"}})
			if i == 0 {
				first = d
				s.SetServices([]ServiceItem{{"web", "wlc"}})
			}
			all = append(all, s)
			runAll(t, s)
		}
		time.Sleep(servicesGracePeriod / 2)
		// These streams were the pulls of joining.
		before := first.dialled.Load()
		time.Sleep(servicesRetryInterval)
		if n := first.dialled.Load() - before; n != 1 {
			t.Errorf("%d lists were fetched of %d equal ones", n, nodes-1)
		}
		for _, p := range all[0].Peers() {
			if want := "web: wlc here, rr on " + p.Name; len(p.Drift) != 1 || p.Drift[0] != want {
				t.Errorf("%s: %q, want %q", p.Name, p.Drift, want)
			}
		}
		// A peer with yet another list causes one more fetch.
		all[1].SetServices([]ServiceItem{{"web", "sh"}})
		time.Sleep(servicesRetryInterval)
		if n := first.dialled.Load() - before; n != 2 {
			t.Errorf("%d lists were fetched of 2 different ones", n)
		}
	})
}

// If one peer's list cannot be fetched, an equal list is fetched from another peer.
func TestServiceListIsFetchedFromAnotherPeerAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, kr := peertest.New(4), parseKeys(t, keyA)
		first := &dialCounter{Node: network.Node(1)}
		var all []*Session
		for i := range 4 {
			var tr Transport = first
			if i > 0 {
				tr = network.Node(i + 1)
			}
			s, _ := newTestSession(t, kr, fmt.Sprintf("d%d", i+1), tr)
			s.SetServices([]ServiceItem{{"web", "rr"}})
			all = append(all, s)
			runAll(t, s)
		}
		time.Sleep(5 * time.Second)
		only := netip.MustParseAddrPort(all[0].Peers()[1].Addr)
		first.only.Store(&only)
		all[0].SetServices([]ServiceItem{{"web", "wlc"}})
		time.Sleep(2 * servicesGracePeriod)
		for _, p := range all[0].Peers() {
			if len(p.Drift) != 1 {
				t.Errorf("%s: %q", p.Name, p.Drift)
			}
		}
	})
}

// syncd sets the services every two seconds, and they are usually unchanged.
func TestSettingUnchangedServicesDoesNotAllocate(t *testing.T) {
	s, _ := newTestSession(t, parseKeys(t, keyA), "d1", peertest.New(1).Node(1))
	items := manyItems(4096, 1)
	s.SetServices(items)
	digest := s.ownServices.digest
	if n := testing.AllocsPerRun(5, func() { s.SetServices(items) }); n > 0 {
		t.Errorf("the same %d items were given again, with %.0f allocations", len(items), n)
	}
	items[0].Value = "weight 7, gate"
	slices.SortFunc(items, func(a, b ServiceItem) int { return strings.Compare(a.Name, b.Name) })
	items[1].Value = "weight 7, gate"
	if s.SetServices(items); s.ownServices.digest == digest {
		t.Error("a change was not taken")
	}
}

func BenchmarkDifferences(b *testing.B) {
	for _, services := range []int{100, 1800} {
		b.Run(fmt.Sprintf("items=%d", 9*services), func(b *testing.B) {
			ours, theirs := newServiceList(manyItems(services, 1)), newServiceList(manyItems(services+1, 2))
			for b.Loop() {
				describeDifferences(ours.items, theirs.items, "d2")
			}
		})
	}
}

func FuzzServices(f *testing.F) {
	f.Add(appendServiceItem(appendServiceItem(nil, "10.9.0.100:80/tcp", "wlc"), "fwmark 5", ""), uint64(7))
	f.Add([]byte{3, 'a'}, uint64(0))
	kr, err := seal.ParseKeyring([]byte(keyA))
	if err != nil {
		f.Fatal(err)
	}
	// Creating a session is slow, so all inputs share one.
	s, _ := newTestSession(f, kr, "d1", peertest.New(1).Node(1))
	f.Fuzz(func(t *testing.T, list []byte, digest uint64) {
		items, err := parseServiceItems(newReader(list), nil)
		if err == nil {
			var again []byte
			for _, it := range items {
				again = appendServiceItem(again, it.Name, it.Value)
			}
			if string(again) != string(list) {
				t.Fatalf("%x came back as %x", list, again)
			}
			l := newServiceList(items)
			lines, _ := describeDifferences(l.items, nil, "d2")
			for _, line := range lines {
				for _, c := range line {
					if c < ' ' || c > '~' {
						t.Fatalf("%q goes to a terminal", line)
					}
				}
			}
		}
		s.onServices(conntable.NodeIDOf("d2"), seal.BootID{}, newReader(list))
	})
}
