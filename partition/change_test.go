package partition

import (
	"math/rand/v2"
	"net/netip"
	"testing"
)

// A generator draws plans and packets from a few addresses and ports, so that services
// overlap.
type generator struct{ *rand.Rand }

func (g generator) addr(subnet byte) netip.Addr {
	return netip.AddrFrom4([4]byte{10, 9, subnet, byte(g.IntN(8))})
}
func (g generator) port() uint16 { return uint16(g.IntN(4)) }

func (g generator) division() Division {
	return []Division{OutboundDivision, {Sense: SrcPort}, {Sense: SrcPort, Method: ByBlock}, {Sense: SrcAddr, Bits4: 24}}[g.IntN(4)]
}

func (g generator) plan() Plan {
	p := Plan{VIPs: parsePrefixes("10.9.0.0/29"), Buckets: 8, Default: g.division(), Inside: &Inside{Networks: parsePrefixes("10.9.1.0/29")}}
	named := map[Service]bool{}
	for range g.IntN(12) {
		s := Service{Proto: []uint8{0, TCP, UDP}[g.IntN(3)], VIP: netip.PrefixFrom(g.addr(0), 29+g.IntN(4)).Masked(), Port: g.port()}
		if !named[s] {
			named[s], s.Division = true, g.division()
			p.Services = append(p.Services, s)
		}
	}
	for _, proto := range ProtosWithPorts {
		p.Inside.Replies = append(p.Inside.Replies, Reply{proto, 1 + g.port(), g.division()})
	}
	return p
}

func (g generator) packet() *Packet {
	p := &Packet{
		Src: g.addr(byte(2 + g.IntN(200))), SrcPort: uint16(g.Uint32()), Dst: g.addr(0), DstPort: g.port(),
		Proto: ProtosWithPorts[g.IntN(3)], Opens: g.IntN(2) == 0,
	}
	if g.IntN(4) == 0 {
		p.Src, p.SrcPort, p.Dst, p.DstPort = g.addr(1), p.DstPort, p.Src, p.SrcPort
	}
	return p
}

// Three directors are at random stages of a random change. Two directors with a ruling plan in
// common must never both admit a new flow.
func FuzzChange(f *testing.F) {
	for seed := range uint64(200) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		c, err := NewChangeFromPlans(g.plan(), g.plan())
		if err != nil {
			t.Fatal(err)
		}
		var open, rest [3]Set
		for b := range c.From.Buckets {
			owner := g.IntN(3)
			open[owner].Add(b)
			rest[owner].Add(b)
			rest[g.IntN(3)].Add(b)
		}
		overlay := *c.From
		overlay.Exact, overlay.AnyPort, overlay.Networks, overlay.Replies = c.Exact, c.AnyPort, c.Networks, c.Replies
		overlay.Divisions = make([]Division, len(c.Pairs))
		for range 200 {
			p := g.packet()
			from, to := c.From.Decide(p), c.To.Decide(p)
			pair := Pair{c.From.divisionAt(from.Division), c.To.divisionAt(to.Division)}
			var found Pair
			if i := overlay.Decide(p).Division; i != ByAddress {
				found = c.Pairs[i]
			}
			if found != pair {
				t.Fatalf("%+v: one lookup finds %v, two find %v", p, found, pair)
			}
			// openers counts the directors that admit the new flow, for each ruling plan.
			openers := map[*Divider]int{}
			for i := range open {
				s := Stage(g.IntN(4))
				v := c.Decide(p, s, &open[i], &rest[i])
				byFrom, byTo := HoldingOf(from.Bucket, &open[i], &rest[i]), HoldingOf(to.Bucket, &open[i], &rest[i])
				switch undisturbed := !pair.Differs() || s == Prepared; {
				case v.Concerned == undisturbed, undisturbed && (v.Holding != byFrom || v.Bucket != from.Bucket):
					t.Fatalf("%+v, %v: %+v; before the change %+v", p, s, v, from)
				case !undisturbed && v.Class == Rest && v.Admits() != (max(byFrom, byTo) != Foreign):
					t.Fatalf("%+v, %v: %+v for an established flow held as %d and %d", p, s, v, byFrom, byTo)
				}
				owner := true
				for _, d := range [][]*Divider{Prepared: {c.From}, Both: {c.From, c.To}, Switched: {c.To}, Reverted: {c.From}}[s] {
					owner = owner && open[i].Has(d.Decide(p).Bucket)
					if v.Class == Open && v.Admits() {
						openers[d]++
					}
				}
				if owner && !v.Admits() {
					t.Fatalf("%+v, %v: its owner refuses it", p, s)
				}
			}
			if openers[c.From] > 1 || openers[c.To] > 1 {
				t.Fatalf("%+v: two directors with a plan in common open it", p)
			}
		}
	})
}

func TestChangeMustStartFromActivePlanAndKeepImmutableFields(t *testing.T) {
	g := generator{rand.New(rand.NewPCG(1, 0))}
	plans := []Plan{g.plan(), g.plan(), g.plan()}
	c, err := NewChangeFromPlans(plans[0], plans[1])
	if err != nil {
		t.Fatal(err)
	}
	for s, alone := range map[Stage]int{Prepared: 0, Both: -1, Switched: 1, Reverted: 0} {
		for i, from := range plans {
			if _, err := c.Next(s, from, plans[2]); (err == nil) != (i == alone) {
				t.Errorf("%v, from plan %d: %v", s, i, err)
			}
		}
	}
	for what, alter := range map[string]func(*Plan){
		"seed":         func(p *Plan) { p.Seed++ },
		"buckets":      func(p *Plan) { p.Buckets *= 2 },
		"addresses":    func(p *Plan) { p.VIPs = parsePrefixes("10.9.0.0/28") },
		"real servers": func(p *Plan) { p.Inside.Networks = parsePrefixes("10.9.2.0/29") },
	} {
		to := g.plan()
		alter(&to)
		if _, err := NewChangeFromPlans(plans[0], to); err == nil {
			t.Errorf("a change of the %s was accepted", what)
		}
	}
}
