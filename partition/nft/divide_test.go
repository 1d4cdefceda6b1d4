package nft_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"saru/partition"
	"saru/partition/nft"
)

func sourcePorts(n int) []uint16 {
	ps := make([]uint16, n)
	for i := range ps {
		ps[i] = uint16(20000 + 37*i)
	}
	return ps
}

// expectedOwner returns the index of the director that must accept packets from a source port.
func (w *network) expectedOwner(cfg nft.Config, p uint16) int {
	b := cfg.Plan.Bucket(cfg.Plan.Default, netip.AddrPortFrom(netip.MustParseAddr("10.9.0.1"), p), netip.AddrPortFrom(vip, port))
	for i, d := range w.directors {
		if d.owns.Has(b) {
			return i
		}
	}
	return -1
}

func (w *network) checkDivided(cfg nft.Config, ps []uint16, numbers []uint32) {
	w.t.Helper()
	wrong := 0
	for i, got := range w.awaitCopies(numbers, 5*time.Second) {
		for k, copies := range got {
			want := 0
			if k == w.expectedOwner(cfg, ps[i]) {
				want = 1
			}
			if copies != want {
				if wrong++; wrong < 5 {
					w.t.Errorf("source port %d: %s got %d copies, want %d", ps[i], w.directors[k].name, copies, want)
				}
			}
		}
	}
	if wrong > 0 {
		w.t.Errorf("%d of %d datagrams fell to the wrong director", wrong, len(ps))
		for _, d := range w.directors {
			s, err := d.filter.Stats()
			w.t.Logf("%s: %+v, %v", d.name, s, err)
		}
	}
}

// Every datagram and every connection is accepted by exactly the director that Plan.Bucket
// predicts. The switch never learns the shared MAC.
func TestEachFlowReachesOnlyItsOwner(t *testing.T) {
	for _, sense := range []partition.Sense{partition.SrcPort, partition.SrcAddr | partition.SrcPort, partition.SrcAddr | partition.DstAddr | partition.SrcPort | partition.DstPort} {
		t.Run(sense.String(), func(t *testing.T) {
			cfg := testConfig(time.Minute)
			cfg.Plan.Default.Sense = sense
			w := newNetwork(t, 3, cfg)
			w.renewLeases(1)
			if _, err := w.askName(20000, 5*time.Second); err != nil {
				t.Fatalf("with the ARP responder: %v", err)
			}
			ps := sourcePorts(600)
			w.checkDivided(cfg, ps, w.sendMany(ps, 64))
			for _, p := range ps[1:60] {
				who, err := w.askName(p, 5*time.Second)
				if want := w.directors[w.expectedOwner(cfg, p)].name; who != want || err != nil {
					t.Errorf("connection from port %d: %q, %v; want %q", p, who, err, want)
				}
			}
			if fdb := w.sw.run("bridge fdb show br br0"); strings.Contains(fdb, sharedMAC.String()) {
				t.Errorf("the switch learned the shared MAC:\n%s", fdb)
			}
			total := uint64(0)
			for _, d := range w.directors {
				s, err := d.filter.Stats()
				if err != nil {
					t.Fatal(err)
				}
				if !s.Intact || s.Foreign < 600/4 || s.Accepted == 0 || s.Own != 0 || s.Open != d.owns || s.LeaseLeft <= 0 {
					t.Errorf("%s: %+v", d.name, s)
				}
				total += s.Accepted
			}
			if total < 660 {
				t.Errorf("%d packets accepted in all", total)
			}
		})
	}
}

// A fragmented datagram is accepted by one director, which its ports decide.
func TestFragmentedDatagramReachesOnlyItsOwner(t *testing.T) {
	cfg := testConfig(time.Minute)
	w := newNetwork(t, 3, cfg)
	w.pinSharedMAC()
	w.renewLeases(1)
	ps := sourcePorts(60)
	w.checkDivided(cfg, ps, w.sendMany(ps, 8000))
	for _, d := range w.directors {
		if s, err := d.filter.Stats(); err != nil || s.Fragments < 60 {
			t.Errorf("%s: %d fragments, %v", d.name, s.Fragments, err)
		}
	}
}

// Fragments beyond Config.Fragments are dropped, and whole datagrams still pass.
func TestFragmentsAreRateLimited(t *testing.T) {
	cfg := testConfig(time.Minute)
	cfg.Fragments = 1
	w := newNetwork(t, 1, cfg)
	w.pinSharedMAC()
	w.renewLeases(1)
	w.sendMany(sourcePorts(20), 8000)
	s, err := w.directors[0].filter.Stats()
	for end := time.Now().Add(5 * time.Second); err == nil && s.Fragments+s.Flood < 120 && time.Now().Before(end); {
		s, err = w.directors[0].filter.Stats()
	}
	if err != nil || s.Flood < 60 || s.Fragments == 0 || s.Fragments+s.Flood != 120 || s.Dropped() != s.Flood {
		t.Errorf("%+v, %v", s, err)
	}
	ps := sourcePorts(8)
	w.checkDivided(cfg, ps, w.sendMany(ps, 64))
}

// An echo request has one answer, not one from each director.
func TestPingGetsExactlyOneAnswer(t *testing.T) {
	cfg := testConfig(time.Minute)
	w := newNetwork(t, 3, cfg)
	w.pinSharedMAC()
	w.renewLeases(1)
	b := cfg.Plan.AddrBucket(netip.MustParseAddr("10.9.0.1"))
	for seq, answers := range w.ping(3) {
		if answers != 1 {
			t.Errorf("request %d: %d answers", seq, answers)
		}
	}
	for _, d := range w.directors {
		s, err := d.filter.Stats()
		if ours := d.owns.Has(b); err != nil || ours != (s.Accepted >= 3) {
			t.Errorf("%s accepted %d, bucket %d is its own: %v; %v", d.name, s.Accepted, b, ours, err)
		}
	}
}
