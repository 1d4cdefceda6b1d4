package nft_test

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"saru/partition"
	"saru/partition/nft"
	"saru/test/lib/fixture/nfttest"
	"saru/test/lib/need"
)

// Each kind of table loads from its listing, also in the middle of a change of the plan.
func TestSavedRulesetLoads(t *testing.T) {
	nfts := nfttest.DebianReleases(t)
	from, to := changingPlans()
	many := from
	many.VIPs = append(partition.Hosts(netip.MustParseAddr("2001:db8:7::1"), netip.MustParseAddr("2001:db8:7::2"), netip.MustParseAddr("2001:db8:7::3")), from.VIPs...)
	many.VIPs = append(many.VIPs, netip.MustParsePrefix("10.77.0.0/24"))
	many.Default.Sense = partition.SrcAddr | partition.DstAddr | partition.SrcPort | partition.DstPort
	for name, edit := range map[string]func(*nft.Config){
		"flood":   func(*nft.Config) {},
		"single":  func(c *nft.Config) { c.Relabeled = true },
		"forward": func(c *nft.Config) { c.Own, c.Flooded = true, sharedMAC },
		"local":   func(c *nft.Config) { c.Own, c.Local, c.Plan = true, true, many },
		"block":   func(c *nft.Config) { c.Own, c.Local, c.Plan.Default.Method = true, true, partition.ByBlock },
		"NAT":     func(c *nft.Config) { *c = insideConfig() },
		"full NAT": func(c *nft.Config) {
			c.Relabeled, c.Plan = true, many
			c.NATSources = []nft.NATSource{
				{Interface: "eth0", Addr: netip.MustParseAddr("10.77.0.1")},
				{Interface: "eth0", Addr: many.VIPs[0].Addr()},
				{Interface: "eth1", Addr: many.VIPs[1].Addr()},
			}
		},
		"router": func(c *nft.Config) { *c = insideConfig(); c.Relabeled = true },
		"queues": func(c *nft.Config) { c.Queues = &nft.Queues{First: 7, N: 2} },
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t, "d1")
			h.run("ip link add eth0 type veth peer name eth1")
			cfg := testConfig(time.Hour)
			cfg.Plan = from
			edit(&cfg)
			if cfg.Queues != nil {
				need.KernelOptions(t, "NFT_QUEUE")
			}
			if !cfg.Local {
				cfg.Backstop, cfg.ResetDelay = true, time.Second
			}
			if cfg.Own {
				cfg.MAC, _ = net.ParseMAC(h.mac("eth0"))
			}
			check := func(f editableTable) error {
				var err error
				if name == "forward" {
					err = f.Prepare(from, to)
				}
				return errors.Join(err, nfts.CheckRuleset("eth0", "eth1"), f.Close())
			}
			h.do(func() error { return checkEachTable(cfg, check) })
		})
	}
}

type editableTable interface {
	Prepare(from, to partition.Plan) error
	Close() error
}

// checkEachTable opens and fills each table that cfg can have, and passes it to check.
func checkEachTable(cfg nft.Config, check func(editableTable) error) error {
	f, err := nft.Open(cfg)
	if err != nil {
		return err
	}
	if cfg.Queues != nil {
		return check(f)
	}
	buckets := partition.SetOf(1, 2)
	found := errors.Join(f.Apply(nft.Desired{Open: partition.SetOf(1), Rest: buckets}), f.Settle(&buckets, time.Hour), f.Arm(1), f.Confirm(1), check(f))
	companion, err := nft.OpenCompanion(cfg)
	if err != nil {
		return err
	}
	if cfg.Flooded != nil {
		found = errors.Join(found, nft.MuteAtInput(companion, true))
	}
	found = errors.Join(found, check(companion))
	if !cfg.Own {
		return found
	}
	forwarder, err := nft.OpenForwarder(cfg)
	if err != nil {
		return err
	}
	peers := []nft.MAC{{2, 0, 0, 0, 0, 7}, {2, 0, 0, 0, 0, 8}}
	routes := nft.Routes{Open: map[int]nft.MAC{3: peers[0]}, Rest: map[int]nft.MAC{3: peers[1]}, AlsoRest: map[int][]nft.MAC{1: peers}, All: peers}
	return errors.Join(found, forwarder.Set(routes), check(forwarder))
}

// Other directors may have the buckets by the time a saved ruleset is loaded.
func TestSavedRulesetAdmitsNothing(t *testing.T) {
	need.Packages(t, "nftables")
	need.LittleEndian(t)
	w := newNetwork(t, 1, testConfig(time.Hour))
	d := w.directors[0]
	expectAdmitted := func(number uint32) {
		t.Helper()
		w.eventually(func() string {
			if d.copies(number) != 1 {
				return "the director with a lease gets nothing"
			}
			return ""
		})
	}
	d.renewLease(1)
	expectAdmitted(w.send(5000, 64))
	saved := d.run("nft list ruleset")

	d.run("nft flush set inet saru lease")
	d.do(func() error { return nfttest.Load(saved) })
	afterMerge := w.send(5000, 64)

	d.do(func() error { return nfttest.Load("flush ruleset\n" + saved) })
	if err := d.filter.Arm(2); !errors.Is(err, nft.ErrGone) {
		t.Errorf("the copy's lease can be renewed: %v", err)
	}
	afterFlush := w.send(5000, 64)

	must(t, d.filter.Reset())
	must(t, d.filter.Apply(nft.Desired{Open: d.owns, Rest: d.owns}))
	d.renewLease(3)
	expectAdmitted(w.send(5000, 64))
	if d.copies(afterMerge)+d.copies(afterFlush) > 0 {
		t.Errorf("the copy has admitted %d packets in the old table, and %d in its own", d.copies(afterMerge), d.copies(afterFlush))
	}
}

func TestVerifyDetectsChangesToConstantSets(t *testing.T) {
	need.Packages(t, "nftables")
	cfg := testConfig(time.Hour)
	cfg.Plan.VIPs = append(cfg.Plan.VIPs, netip.MustParsePrefix("10.77.0.0/24"))
	d := newNetwork(t, 1, cfg).directors[0]
	d.run("nft delete element inet saru vips_ip { 10.9.0.100 } ; add element inet saru vips_ip { 10.9.0.101 }")
	if intact, err := d.filter.Verify(); intact || err != nil {
		t.Errorf("intact %v, %v", intact, err)
	}
}

// The kernel refuses an element that expires later than its timeout, and a renewal keeps the timeout.
func TestSavedRulesetLoadsAfterShortLease(t *testing.T) {
	need.Packages(t, "nftables")
	h := newHost(t, "d1")
	h.run("ip link add eth0 type veth peer name eth1")
	cfg := testConfig(time.Hour)
	cfg.ShortLeases = []time.Duration{time.Minute}
	h.do(func() error {
		f, err := nft.Open(cfg)
		if err != nil {
			return err
		}
		err = errors.Join(f.ArmShort(1, time.Minute), f.ConfirmShort(1, time.Minute))
		if s, err := f.Stats(); err != nil || s.LeaseLeft == 0 || s.LeaseLeft > time.Minute {
			t.Errorf("the short lease lasts %v, %v", s.LeaseLeft, err)
		}
		return errors.Join(err, f.Arm(2), f.Confirm(2), nfttest.CheckListingLoads("eth0"), f.Close())
	})
}
