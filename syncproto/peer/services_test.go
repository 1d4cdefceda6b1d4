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
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
)

// runSession runs a session until the test ends.
func runSession(t *testing.T, s *Session) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func driftOf(t *testing.T, s *Session) []string {
	t.Helper()
	peers := s.Peers()
	if len(peers) != 1 {
		t.Fatalf("%d peers", len(peers))
	}
	return peers[0].Drift
}

func TestServicesThatDifferAreNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(1)
		kr := keys(t, keyA)
		a, _ := session(t, kr, "d1", network.Node(1))
		b, _ := session(t, kr, "d2", network.Node(2))
		web := []ServiceItem{{"10.9.0.100:80/tcp", "wlc"}, {"10.9.0.100:80/tcp to 10.9.0.21:80", "weight 1, gate"}}
		a.SetServices(web)
		b.SetServices([]ServiceItem{web[1], web[0]})
		runSession(t, a)
		runSession(t, b)
		time.Sleep(time.Minute)
		if d := append(driftOf(t, a), driftOf(t, b)...); len(d) > 0 {
			t.Errorf("equal services are said to differ: %q", d)
		}
		// A health check is some seconds ahead: that is no difference.
		web[1].Value = "weight 0, gate"
		a.SetServices(web)
		time.Sleep(5 * time.Second)
		b.SetServices(web)
		for range 60 {
			time.Sleep(time.Second)
			if d := append(driftOf(t, a), driftOf(t, b)...); len(d) > 0 {
				t.Fatalf("a difference of 5 s is told: %q", d)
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
		if got := driftOf(t, b); len(got) != 2 || got[1] != "fwmark 5: only here" {
			t.Errorf("d2 says %q", got)
		}
		a.SetServices(append(web, ServiceItem{"fwmark 5", "rr"}))
		time.Sleep(time.Second)
		if d := append(driftOf(t, a), driftOf(t, b)...); len(d) > 0 {
			t.Errorf("equal again, and said to differ: %q", d)
		}
	})
}

// However many services a peer has, and whatever they are called, what is
// kept and shown is bounded.
func TestManyServicesThatDiffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(2)
		kr := keys(t, keyA)
		a, _ := session(t, kr, "d1", network.Node(1))
		b, _ := session(t, kr, "d2", network.Node(2))
		var many []ServiceItem
		for i := range 2 * maxServiceItems {
			many = append(many, ServiceItem{fmt.Sprintf("service %05d \x1b[2J", i), strings.Repeat("x", 300)})
		}
		a.SetServices([]ServiceItem{{"one", "rr"}})
		b.SetServices(many)
		runSession(t, a)
		runSession(t, b)
		time.Sleep(30 * time.Second)
		d := driftOf(t, a)
		if len(d) != maxDifferences+1 || d[maxDifferences] != fmt.Sprintf("and %d more", maxServiceItems+1-maxDifferences) {
			t.Fatalf("%d lines, the last %q", len(d), d[len(d)-1])
		}
		for _, line := range d {
			if strings.ContainsRune(line, '\x1b') {
				t.Fatalf("%q goes to a terminal", line)
			}
		}
	})
}

// manyItems are services with 8 real servers each, in the order of one of two
// kernels.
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

// Directors that are configured alike agree, in whatever order their kernels
// list it, and however much there is.
func TestServicesAreEqualInAnyOrder(t *testing.T) {
	for _, services := range []int{100, maxServiceItems / 9, maxServiceItems/9 + 1, 2000, 5000} {
		a, b := newServiceList(manyItems(services, 1)), newServiceList(manyItems(services, 2))
		if a.digest != b.digest || len(a.items) > maxServiceItems {
			t.Errorf("%d services: digests %x and %x of %d items; differences %.3q", services, a.digest, b.digest, len(a.items), differences(a.items, b.items, "d2"))
		}
	}
}

// While two lists stay as they are, no digest that comes has them compared again.
func TestServicesAreComparedOnce(t *testing.T) {
	s, _ := session(t, keys(t, keyA), "d1", peertest.New(1).Node(1))
	s.SetServices([]ServiceItem{{"one", "rr"}})
	theirs := newServiceList([]ServiceItem{{"two", "rr"}})
	p := &peerState{node: conntable.NodeIDOf("d2"), name: "d2"}
	p.services.list = theirs
	s.peers[p.node] = p
	hear := func(digest uint64) *string {
		t.Helper()
		for range 2 { // the first one begins a difference
			c, err := new(head).parse(appendServices(nil, p.node, digest))
			if err != nil {
				t.Fatal(err)
			}
			s.onServices(p.node, p.boot, &c)
		}
		if len(p.services.drift) == 0 {
			return nil
		}
		return &p.services.drift[0]
	}
	first := hear(theirs.digest)
	if first == nil {
		t.Fatal("no difference is told")
	}
	if hear(theirs.digest) != first {
		t.Error("the same lists were compared again")
	}
	s.SetServices([]ServiceItem{{"three", "rr"}})
	if now := hear(theirs.digest); now == nil || now == first || *now != "three: only here" {
		t.Errorf("after a change here: %q", p.services.drift)
	}
	if hear(s.services.digest) != nil {
		t.Errorf("equal lists differ: %q", p.services.drift)
	}
	if hear(theirs.digest) == nil {
		t.Error("no difference is told when there is one again")
	}
}

// A dialler counts the streams that its node opens.
type dialler struct {
	*peertest.Node
	dialled atomic.Int32
	only    atomic.Pointer[netip.AddrPort] // if there is one, all others are refused
}

func (d *dialler) Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	d.dialled.Add(1)
	if only := d.only.Load(); only != nil && *only != to {
		return nil, syscall.ECONNREFUSED
	}
	return d.Node.Dial(ctx, to)
}

// Who differs from all others, which are alike, gets their list once, and names the
// differences to each.
func TestEqualListsAreFetchedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes = 8
		network, kr := peertest.New(3), keys(t, keyA)
		var first *dialler
		var all []*Session
		for i := range nodes {
			d := &dialler{Node: network.Node(i + 1)}
			s, _ := session(t, kr, fmt.Sprintf("d%d", i+1), d)
			s.SetServices([]ServiceItem{{"web", "rr"}})
			if i == 0 {
				first = d
				s.SetServices([]ServiceItem{{"web", "wlc"}})
			}
			all = append(all, s)
			runSession(t, s)
		}
		time.Sleep(servicesPatience / 2)
		before := first.dialled.Load() // what it pulled as a joiner
		time.Sleep(servicesAgain)
		if n := first.dialled.Load() - before; n != 1 {
			t.Errorf("%d lists were fetched of %d equal ones", n, nodes-1)
		}
		for _, p := range all[0].Peers() {
			if want := "web: wlc here, rr on " + p.Name; len(p.Drift) != 1 || p.Drift[0] != want {
				t.Errorf("%s: %q, want %q", p.Name, p.Drift, want)
			}
		}
		// Another one that asks for something of its own is asked for it, too.
		all[1].SetServices([]ServiceItem{{"web", "sh"}})
		time.Sleep(servicesAgain)
		if n := first.dialled.Load() - before; n != 2 {
			t.Errorf("%d lists were fetched of 2 different ones", n)
		}
	})
}

// A peer whose list cannot be fetched does not keep the others' away.
func TestListComesFromAnotherPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, kr := peertest.New(4), keys(t, keyA)
		first := &dialler{Node: network.Node(1)}
		var all []*Session
		for i := range 4 {
			var tr Transport = first
			if i > 0 {
				tr = network.Node(i + 1)
			}
			s, _ := session(t, kr, fmt.Sprintf("d%d", i+1), tr)
			s.SetServices([]ServiceItem{{"web", "rr"}})
			all = append(all, s)
			runSession(t, s)
		}
		time.Sleep(5 * time.Second)
		only := netip.MustParseAddrPort(all[0].Peers()[1].Addr)
		first.only.Store(&only)
		all[0].SetServices([]ServiceItem{{"web", "wlc"}})
		time.Sleep(2 * servicesPatience)
		for _, p := range all[0].Peers() {
			if len(p.Drift) != 1 {
				t.Errorf("%s: %q", p.Name, p.Drift)
			}
		}
	})
}

// syncd reads the services every two seconds, and mostly they are as they were.
func TestSameServicesCostNothing(t *testing.T) {
	s, _ := session(t, keys(t, keyA), "d1", peertest.New(1).Node(1))
	items := manyItems(4096, 1)
	s.SetServices(items)
	digest := s.services.digest
	if n := testing.AllocsPerRun(5, func() { s.SetServices(items) }); n > 0 {
		t.Errorf("the same %d items were given again, with %.0f allocations", len(items), n)
	}
	items[0].Value = "weight 7, gate"
	slices.SortFunc(items, func(a, b ServiceItem) int { return strings.Compare(a.Name, b.Name) })
	items[1].Value = "weight 7, gate"
	if s.SetServices(items); s.services.digest == digest {
		t.Error("a change was not taken")
	}
}

func BenchmarkDifferences(b *testing.B) {
	for _, services := range []int{100, 1800} {
		b.Run(fmt.Sprintf("items=%d", 9*services), func(b *testing.B) {
			ours, theirs := newServiceList(manyItems(services, 1)), newServiceList(manyItems(services+1, 2))
			for b.Loop() {
				differences(ours.items, theirs.items, "d2")
			}
		})
	}
}

func FuzzServices(f *testing.F) {
	f.Add(appendItem(appendItem(nil, "10.9.0.100:80/tcp", "wlc"), "fwmark 5", ""), uint64(7))
	f.Add([]byte{3, 'a'}, uint64(0))
	kr, err := seal.ParseKeyring([]byte(keyA))
	if err != nil {
		f.Fatal(err)
	}
	s, _ := session(f, kr, "d1", peertest.New(1).Node(1)) // to make one takes long
	f.Fuzz(func(t *testing.T, list []byte, digest uint64) {
		items, err := parseItems(newCursor(list), nil)
		if err == nil {
			var again []byte
			for _, it := range items {
				again = appendItem(again, it.Name, it.Value)
			}
			if string(again) != string(list) {
				t.Fatalf("%x came back as %x", list, again)
			}
			l := newServiceList(items)
			for _, line := range differences(l.items, nil, "d2") {
				for _, c := range line {
					if c < ' ' || c > '~' {
						t.Fatalf("%q goes to a terminal", line)
					}
				}
			}
		}
		s.onServices(conntable.NodeIDOf("d2"), seal.BootID{}, newCursor(list))
	})
}
