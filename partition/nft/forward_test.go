package nft_test

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"

	"saru/internal/kernel/nftable"
	"saru/internal/kernel/underlay"
	"saru/partition"
	"saru/partition/forward"
	"saru/partition/nft"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// newForwardingNetwork starts directors that forward frames to each other, on a switch that
// does not flood.
func newForwardingNetwork(t *testing.T, n int, plan partition.Plan) (*network, []*forward.Forwarder) {
	t.Helper()
	cfg := testConfig(300 * time.Millisecond)
	cfg.Plan = plan
	return newForwardingNetworkOn(t, n, cfg, (*host).plug)
}

// newForwardingNetworkOn also takes the function that gives each host its eth0.
func newForwardingNetworkOn(t *testing.T, n int, cfg nft.Config, plug func(h, sw *host, addr string)) (*network, []*forward.Forwarder) {
	t.Helper()
	w := &network{t: t, sw: newHost(t, "switch"), client: newHost(t, "client")}
	w.sw.run("ip link add br0 type bridge")
	w.sw.run("ip link set br0 up")
	plug(w.client, w.sw, "10.9.0.1/24")
	w.sw.run("bridge link set dev to-client flood off")
	var members []partition.Member
	for i := range n {
		members = append(members, partition.Member{Name: fmt.Sprintf("d%d", i+1), Weight: 100})
	}
	owners := partition.Assign(nil, members, cfg.Plan.Buckets)
	var all []*forward.Forwarder
	for i, m := range members {
		d := &director{host: newHost(t, m.Name), owns: partition.Owned(owners, m.Name), received: make(map[uint32]int)}
		plug(d.host, w.sw, fmt.Sprintf("10.9.0.%d/24", i+2))
		w.sw.run("bridge link set dev to-" + d.name + " flood off")
		// The ping makes the switch learn the director's port.
		d.run("ping -c 1 -w 30 10.9.0.1")
		t.Cleanup(func() {
			if out := d.run("nft list ruleset") + d.run("tc qdisc show dev eth0"); d.conn == nil && containsAny(out, "saru", "clsact") {
				t.Errorf("%s: left behind: %s", d.name, out)
			}
		})
		f := d.openForwarding(cfg)
		w.directors, all = append(w.directors, d), append(all, f)
	}
	for i := range all {
		w.setRoutes(all, i)
	}
	return w, all
}

// openForwarding opens the director's filter and Forwarder. The filter's lease lasts an hour.
func (d *director) openForwarding(cfg nft.Config) (f *forward.Forwarder) {
	d.t.Helper()
	d.ownMAC, _ = net.ParseMAC(d.mac("eth0"))
	cfg.MAC = d.ownMAC
	cfg.Own = true
	filterConfig := cfg
	filterConfig.Lease = time.Hour
	d.do(func() (err error) {
		if d.filter, err = openFilter(filterConfig); err != nil {
			return err
		}
		program, _ := d.filter.(forward.Program)
		f, err = forward.Open(cfg, program)
		return err
	})
	d.t.Cleanup(func() {
		if err := d.try(func() error { return errors.Join(d.filter.Close(), f.Close()) }); err != nil {
			d.t.Error(err)
		}
	})
	must(d.t, d.filter.Apply(nft.Desired{Open: d.owns, Rest: d.owns}))
	return f
}

// setRoutes gives director i the routes to the other directors' buckets.
func (w *network) setRoutes(all []*forward.Forwarder, i int) {
	w.t.Helper()
	var others []forward.Director
	for k, d := range w.directors {
		if k != i {
			others = append(others, forward.Director{MAC: nft.MAC(d.ownMAC), Open: d.owns, Rest: d.owns.Union(d.rest)})
		}
	}
	d := w.directors[i]
	routes := forward.RoutesOf(d.owns, d.owns.Union(d.rest), others)
	if err := all[i].Set(routes); err != nil {
		w.t.Error(err)
	}
}

// renewRoutesUntilStopped renews all routes until stop is called, as the daemon does.
func (w *network) renewRoutesUntilStopped(all []*forward.Forwarder) (stop func()) {
	renew := func() {
		for i := range all {
			w.setRoutes(all, i)
		}
	}
	renew()
	quit := make(chan struct{})
	go func() {
		for {
			select {
			case <-quit:
				return
			case <-time.After(nft.RoutesTTL / 8):
				renew()
			}
		}
	}()
	return func() { quit <- struct{}{} }
}

// Packets of every kind are sent to one director at a time, as by a router with ECMP. Each
// must be accepted by the director that has its bucket, and by no other.
func TestFramesAreForwardedToOwner(t *testing.T) {
	packets := 1500
	if need.LongForm(t) {
		packets = 6000
	}
	vip4, vip6 := netip.MustParseAddr("10.9.0.100"), netip.MustParseAddr("2001:db8:9::100")
	for _, c := range []struct {
		directors int
		plan      partition.Plan
	}{
		{2, partition.Plan{
			VIPs: partition.Hosts(vip4, vip6), Buckets: 256, Default: partition.Division{Sense: partition.SrcPort},
			Services: []partition.Service{
				{VIP: partition.Hosts(vip4)[0], Port: 80, Sense: partition.SrcAddr, Bits4: 24},
				{VIP: partition.Hosts(vip6)[0], Port: 53, Sense: partition.SrcAddr | partition.SrcPort},
			},
		}},
		{3, partition.Plan{
			VIPs:    append(partition.Hosts(vip4), netip.MustParsePrefix("10.9.7.0/24"), netip.MustParsePrefix("2001:db8:7::/60")),
			Buckets: 64, Default: partition.Division{Sense: partition.SrcPort, Method: partition.ByBlock},
		}},
	} {
		t.Run(fmt.Sprint(c.directors), func(t *testing.T) {
			c.plan.Seed = rand.Uint32()
			divider, err := partition.NewDivider(c.plan)
			if err != nil {
				t.Fatal(err)
			}
			w, all := newForwardingNetwork(t, c.directors, c.plan)
			w.renewLeases(1)
			w.addRecorders(c.plan)
			defer w.renewRoutesUntilStopped(all)()
			sent := w.sendToEachDirector(c.plan, packets)
			w.awaitAcceptedByOwners(divider, sent)
			for i, f := range all {
				if s, err := f.Stats(); err != nil || s.Forwarded < uint64(packets/10) || s.Copied == 0 {
					t.Errorf("%s: %+v, %v", w.directors[i].name, s, err)
				}
			}
		})
	}
}

// A director's process is dead, but its kernel still runs, and a router with ECMP still sends
// packets to it. The other directors have its buckets, and must accept each such packet once.
func TestDeadDirectorsKernelKeepsForwarding(t *testing.T) {
	const dead, buckets = 0, 64
	plan := partition.Plan{
		VIPs: partition.Hosts(vip, netip.MustParseAddr("2001:db8:9::100")), Buckets: buckets, Seed: rand.Uint32(),
		Default: partition.Division{Sense: partition.SrcPort},
	}
	divider, err := partition.NewDivider(plan)
	if err != nil {
		t.Fatal(err)
	}
	w, all := newForwardingNetwork(t, 3, plan)
	died := time.Now()
	// This has the same effect as an expired lease.
	if err := w.directors[dead].filter.Apply(nft.Desired{}); err != nil {
		t.Fatal(err)
	}
	for b := range w.directors[dead].owns.All() {
		w.directors[1+b%2].owns.Add(b)
	}
	w.directors[dead].owns = partition.Set{}
	living := &network{t: t, sw: w.sw, client: w.client, directors: w.directors[1:]}
	for _, d := range living.directors {
		if err := d.filter.Apply(nft.Desired{Open: d.owns, Rest: d.owns}); err != nil {
			t.Fatal(err)
		}
	}
	defer living.renewRoutesUntilStopped(all[1:])()
	w.renewLeases(1)
	w.addRecorders(plan)
	time.Sleep(time.Until(died.Add(nft.RoutesTTL + 100*time.Millisecond)))
	sent := w.sendToMaster(plan, 1000)
	w.awaitAcceptedByOwners(divider, sent)
}

// The master's process stalls for longer than nft.RoutesTTL, but not for its lease. The other directors
// still know it, and pass none of its frames on. So each must still get its own fragments from it.
func TestStalledMasterForwardsFragmentsWhileItsLeaseHolds(t *testing.T) {
	cfg := testConfig(time.Minute)
	cfg.Plan.VIPs = partition.Hosts(vip, vip6)
	divider, err := partition.NewDivider(cfg.Plan)
	must(t, err)
	w, all := newForwardingNetworkOn(t, 3, cfg, (*host).plug)
	stalled := time.Now()
	w.renewLeases(1)
	w.addRecorders(cfg.Plan)
	time.Sleep(time.Until(stalled.Add(nft.RoutesTTL + 100*time.Millisecond)))
	w.awaitAcceptedByOwners(divider, w.sendToMaster(cfg.Plan, 500))
	if s, err := all[0].Stats(); err != nil || s.Copied == 0 {
		t.Errorf("no fragment was copied: %+v, %v", s, err)
	}
}

// A moving bucket's established flows reach both its directors, if the frames arrive at the old one.
func TestFramesOfMovingBucketReachBothDirectors(t *testing.T) {
	plan := testConfig(time.Hour).Plan
	plan.VIPs = partition.Hosts(vip, vip6)
	divider, err := partition.NewDivider(plan)
	must(t, err)
	w, all := newForwardingNetwork(t, 3, plan)
	giver := w.directors[0]
	for b := range giver.owns.All() {
		if b%3 > 0 {
			giver.rest.Add(b)
			w.directors[b%3].owns.Add(b)
		}
	}
	giver.owns = giver.owns.Minus(giver.rest)
	for _, d := range w.directors {
		must(t, d.filter.Apply(nft.Desired{Open: d.owns, Rest: d.owns.Union(d.rest)}))
	}
	w.renewLeases(1)
	w.addRecorders(plan)
	defer w.renewRoutesUntilStopped(all)()
	w.awaitAcceptedByOwners(divider, w.sendToMaster(plan, 1000))
}

// The directors' interfaces lie on top of their cards. Packets of every kind reach their owners, and so
// does a stream whose segments are merged, and whose checksums are left to the card.
func TestFramesAreForwardedOnStackedInterfaces(t *testing.T) {
	for kind, commands := range map[string][]string{
		"vlan":   {"ip link add eth0 link card type vlan id 5"},
		"bridge": {"ip link add eth0 type bridge", "ip link set card master eth0"},
		"bond":   {"ip link add eth0 type bond mode active-backup", "ip link set card master eth0"},
	} {
		t.Run(kind, func(t *testing.T) {
			need.LinkType(t, kind)
			cfg := testConfig(time.Hour)
			cfg.Plan.VIPs = partition.Hosts(vip, vip6)
			divider, err := partition.NewDivider(cfg.Plan)
			must(t, err)
			w, all := newForwardingNetworkOn(t, 2, cfg, func(h, sw *host, addr string) {
				h.plug(sw, addr)
				for _, command := range slices.Concat([]string{"ip addr flush dev eth0", "ip link set eth0 down", "ip link set eth0 name card"}, commands) {
					h.run(command)
				}
				for _, command := range []string{"ip link set card up", "ip link set eth0 up", "ip addr add " + addr + " dev eth0"} {
					h.run(command)
				}
			})
			w.renewLeases(1)
			for _, d := range w.directors {
				d.run("ip addr add 10.9.0.100/32 dev lo")
				d.openUnderlay(cfg)
			}
			w.uploadThroughMaster(cfg.Plan, all[0])
			w.addRecorders(cfg.Plan)
			w.awaitAcceptedByOwners(divider, w.sendToEachDirector(cfg.Plan, 300))
		})
	}
}

func (d *director) openUnderlay(cfg nft.Config) (adapter *underlay.Adapter) {
	d.do(func() (err error) {
		adapter, err = underlay.Open(underlay.Config{ShareID: cfg.ShareID, Interfaces: []string{"eth0"}, VIPs: cfg.Plan.VIPs})
		return err
	})
	d.t.Cleanup(func() { d.do(adapter.Close) })
	return adapter
}

// uploadThroughMaster sends a stream to the second director, by way of the first.
func (w *network) uploadThroughMaster(plan partition.Plan, master *forward.Forwarder) {
	t, owner := w.t, w.directors[1]
	t.Helper()
	w.client.run("ip neigh replace 10.9.0.100 dev eth0 nud permanent lladdr " + w.directors[0].ownMAC.String())
	from := uint16(20000)
	for !owner.owns.Has(plan.Bucket(plan.Default, netip.AddrPortFrom(vip, from), netip.AddrPortFrom(vip, port))) {
		from++
	}
	var listener net.Listener
	owner.do(func() (err error) { listener, err = net.Listen("tcp4", fmt.Sprint(":", port)); return err })
	defer listener.Close()
	client, err := w.dial(from, port, 10*time.Second)
	must(t, err)
	server, err := listener.Accept()
	must(t, err)
	defer server.Close()
	const size, segmentSize = 1 << 20, 1460
	go func() {
		defer client.Close()
		client.Write(make([]byte, size))
	}()
	server.SetReadDeadline(time.Now().Add(30 * time.Second))
	if n, err := io.Copy(io.Discard, server); n != size {
		t.Errorf("%d of %d bytes arrived: %v", n, size, err)
	}
	if s, err := master.Stats(); err != nil || s.Forwarded == 0 || s.Forwarded >= size/segmentSize {
		t.Errorf("the master has forwarded no merged segments: %+v, %v", s, err)
	}
}

// addRecorders makes the plan's addresses local on each director, and records the packets that reach them.
func (w *network) addRecorders(plan partition.Plan) {
	for _, d := range w.directors {
		d.addRoutes(plan.VIPs, w.client.mac("eth0"))
		d.run("ip addr replace 10.9.0.100/32 dev lo")
		d.addRecorder()
	}
}

// The element that shows a living process comes back without a transaction, and for that share alone.
func TestRenewalOfRoutesCommitsNothing(t *testing.T) {
	need.Packages(t, "nftables")
	h := newHost(t, "d1")
	h.run("ip link add eth0 type veth peer name eth1")
	var all [2]*nft.Forwarder
	for i, name := range []string{"living", "dead"} {
		cfg := testConfig(nft.MinLease)
		cfg.Name = name
		cfg.ShareID = 1 + i
		cfg.MAC, _ = net.ParseMAC(h.mac("eth0"))
		h.do(func() (err error) { all[i], err = nft.OpenForwarder(cfg); return err })
		defer h.do(all[i].Close)
	}
	readGeneration := func() (generation uint32) {
		h.do(func() (err error) { generation, err = nftable.ReadGeneration(new(nftables.Conn)); return err })
		return generation
	}
	isLive := func(name string) bool {
		return containsAny(h.run("nft list set netdev "+name+"_forward live"), "elements")
	}
	before := readGeneration()
	testnet.Await(t, "both elements expire", func() bool { return !isLive("living") && !isLive("dead") })
	testnet.Await(t, "the renewal", func() bool {
		must(t, all[0].Set(nft.Routes{}))
		return isLive("living")
	})
	if isLive("dead") {
		t.Error("the other share was renewed too")
	}
	if count := readGeneration() - before; count != 0 {
		t.Errorf("%d transactions", count)
	}
}

// sendToMaster sends generated packets to the first director's own MAC.
func (w *network) sendToMaster(plan partition.Plan, packets int) []generatedPacket {
	return (&network{t: w.t, client: w.client, directors: w.directors[:1]}).sendToEachDirector(plan, packets)
}

// sendToEachDirector sends generated packets to the directors' own MACs in turn.
func (w *network) sendToEachDirector(plan partition.Plan, packets int) (sent []generatedPacket) {
	w.t.Helper()
	w.t.Logf("seed %#x", plan.Seed)
	out := w.client.openWire("eth0")
	g := &generator{Rand: rand.New(rand.NewPCG(uint64(plan.Seed), 0)), vips: plan.VIPs, noTruncation: w.hasIPVS}
	for number := range packets {
		p := g.packet(number + 1)
		out.to = w.directors[number/16%len(w.directors)].ownMAC
		for _, piece := range p.frames {
			out.send(p.is4(), piece)
		}
		sent = append(sent, p)
		// The answer to the ping follows the frames sent so far, so the kernel's backlog of
		// 1000 frames never fills.
		if number%256 == 255 {
			// With -M do its IP identification is 0. A random one could pass for a packet's number.
			w.client.run("ping -c 1 -W 30 -M do 10.9.0.2")
		}
	}
	return sent
}

// awaitAcceptedByOwners checks that each packet is accepted once by each director that must
// admit it, and by no other. It waits for packets that are still being forwarded.
func (w *network) awaitAcceptedByOwners(divider *partition.Divider, sent []generatedPacket) {
	w.t.Helper()
	wrong := 0
	for end := time.Now().Add(5 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		taken := make([]map[bool]map[int]int, len(w.directors))
		for i, d := range w.directors {
			taken[i] = map[bool]map[int]int{true: d.acceptedCopies(true), false: d.acceptedCopies(false)}
		}
		wrong = 0
		last := time.Now().After(end)
		for number, p := range sent {
			packet, err := partition.ParsePacket(p.whole)
			if err != nil {
				w.t.Fatalf("%s: %v: % x", p.kind, err, p.whole)
			}
			for i, d := range w.directors {
				want, v := 0, d.expectedVerdict(divider, &packet)
				if v.Admits() && !(usesBPF(d) && p.mayHaveSplitQuote()) {
					want = 1
				}
				if got := taken[i][p.is4()][number+1]; got != want {
					if wrong++; last && wrong <= 10 {
						w.t.Errorf("%s took %d copies of a %s, want %d: %+v, % x", d.name, got, p.kind, want, v, p.whole)
					}
				}
			}
		}
		if wrong == 0 || last {
			break
		}
	}
	if wrong > 0 {
		w.t.Errorf("%d wrong in all", wrong)
	}
}

func containsAny(text string, parts ...string) bool {
	for _, p := range parts {
		if strings.Contains(text, p) {
			return true
		}
	}
	return false
}
