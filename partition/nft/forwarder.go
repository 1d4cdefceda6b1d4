package nft

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/partition"
)

// A Forwarder hands frames for a virtual address to the directors that serve
// their buckets: it writes the other's MAC into them and sends them out of the
// interface that they came in on. It stands before a Filter, which judges what
// stays. It admits nothing, so whatever it does wrong, a Filter makes good.
//
//	ingress ─► VIP, own MAC ─► from a director? leave it ─► bucket ─► map open or rest
//	                                                          │
//	       found: write MACs, send a copy ─► none of it ours? drop
//	                                    else leave it to the Filter
//
// Frames that a director handed on are not handed on again, so none goes round.
// Of a fragment every director gets a copy, as where switches flood.
//
// The kernel goes on when the process is dead. The others have this director's
// buckets then, and a router that divides flows by itself still sends their
// packets here. So when Set has not been called for RoutesTTL, what is left to
// the Filter goes to one of the others as well. That one has forgotten this
// director by then, so it hands the frame on as it does a router's.
type Forwarder struct {
	forwarding // replaced under both locks

	// rules is as in a Filter. It comes before mu.
	rules     sync.Mutex
	econn     *nftables.Conn // for edits
	inspector inspector

	mu    sync.Mutex
	conn  *nftables.Conn
	read  *nftables.Conn
	now   Routes
	known bool // what is in the kernel is now

	verified uint32    // the ruleset's generation in which the table was last found intact
	renewed  time.Time // the element of live
}

// forwarding describes a Forwarder's table.
type forwarding struct {
	cfg     Config
	ifindex uint32
	t       *table

	open, rest, foreign, peers, directors, live, heirs *nftables.Set

	// During a change, the elements of open and of rest as keys: bucket and MAC.
	listed map[*nftables.Set]*nftables.Set
}

// MaxPeers is how many other directors a Forwarder can know.
const MaxPeers = 31

// RoutesTTL is for how long a Forwarder takes itself for alive after each Set.
// If it is wrong, packets are copied in vain.
const RoutesTTL = 1200 * time.Millisecond

// A MAC is an Ethernet address.
type MAC [6]byte

// Routes say where frames go that are not this director's.
type Routes struct {
	Open map[int]MAC   // per bucket, who takes what opens flows
	Rest map[int]MAC   // and who takes the rest
	Held partition.Set // buckets whose frames the own Filter gets too
	All  []MAC         // of the other directors, sorted; at most MaxPeers
}

func (r *Routes) equal(s *Routes) bool {
	return maps.Equal(r.Open, s.Open) && maps.Equal(r.Rest, s.Rest) && r.Held == s.Held && slices.Equal(r.All, s.All)
}

const (
	macReg = unix.NFT_REG32_14 // two of them

	// handPriority is before the Filter's.
	handPriority = ingressPriority - 1

	// handChain is the one that frames come to first.
	handChain = "ingress"

	cntForwarded = "forwarded"
	cntCopied    = "copied" // fragments
)

var forwarderCounters = [...]string{cntForwarded, cntCopied}

// OpenForwarder puts a table in place that hands nothing on yet, replacing one
// that a crash left. Of cfg it takes Name, Interface, MAC, Plan and Fragments.
func OpenForwarder(cfg Config) (_ *Forwarder, err error) {
	cfg.Own = true
	divider, err := cfg.check()
	if err != nil {
		return nil, err
	}
	ifi, err := net.InterfaceByName(cfg.Interface)
	if err != nil {
		return nil, fmt.Errorf("nft: interface %q: %w", cfg.Interface, err)
	}
	f := &Forwarder{forwarding: forwarding{cfg: cfg, ifindex: uint32(ifi.Index)}}
	f.build(divider.IdentityChange(), 0)
	for _, c := range []**nftables.Conn{&f.econn, &f.conn, &f.read} {
		if *c, err = nftables.New(nftables.AsLasting()); err != nil {
			return nil, errors.Join(fmt.Errorf("nft: open a netlink socket: %w", err), f.Close())
		}
	}
	if err := f.inspector.open(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if err := f.Set(Routes{}); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Replan divides flows in another way, and hands them on as before.
func (f *Forwarder) Replan(p partition.Plan) error {
	f.rules.Lock()
	defer f.rules.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	cfg := f.cfg
	cfg.Plan = p
	divider, err := cfg.check()
	if err != nil {
		return err
	}
	f.cfg = cfg
	f.build(divider.IdentityChange(), 0)
	f.known = false
	return f.set(f.now)
}

// Prepare is like Filter.Prepare, but a Forwarder has no stages. It hands a frame to its
// owner by each plan, and their Filters decide. Set goes on meanwhile. A table that cannot
// be edited is replaced by the prepared one, after an error by the next Set.
func (f *Forwarder) Prepare(from, to partition.Plan) error {
	change, err := partition.NewChangeFromPlans(from, to)
	if err != nil {
		return fmt.Errorf("nft: %w", err)
	}
	f.rules.Lock()
	defer f.rules.Unlock()
	if f.econn == nil {
		return errClosed
	}
	next := f.forwarding
	next.build(change, f.t.edition+1)
	e := edit{
		conn: f.econn, inspector: &f.inspector, write: &f.mu,
		old: f.t, next: next.t, oldSets: f.sets(Routes{}), nextSets: next.sets(Routes{}),
		buckets: func() []filled { return next.variableSets(f.now) },
		adopt:   func() { f.forwarding = next },
	}
	intact := func() bool {
		is, _ := f.intactLocked()
		return is
	}
	edited := intact() && e.run() == nil && intact()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forwarding, f.known = next, f.known && edited
	return f.set(f.now)
}

func (f *forwarding) build(c *partition.Change, edition uint32) {
	cfg, d := &f.cfg, c.From
	t := &table{
		Table:  &nftables.Table{Name: cfg.Name + forwarderSuffix, Family: nftables.TableFamilyNetdev},
		change: c, divider: d, edition: edition,
	}
	f.t, f.listed = t, nil
	t.blocks16 = t.blocks("blocks_port", nftables.TypeInetService)
	t.blocks32 = t.blocks("blocks_address", nftables.TypeIPAddr)
	for i := range families {
		t.serve(&families[i])
	}
	f.open, f.rest = f.macs("open", nftables.TypeMark), f.macs("rest", nftables.TypeMark)
	f.peers = f.macs("peers", nftables.TypeMark)
	f.foreign, f.directors = t.set("foreign", nftables.TypeMark), t.set("directors", nftables.TypeEtherAddr)
	f.heirs, f.live = f.macs("heirs", nftables.TypeMark), t.set("live", nftables.TypeMark)
	f.live.HasTimeout = true
	if c.Differs() {
		f.listed = map[*nftables.Set]*nftables.Set{}
		for _, m := range []*nftables.Set{f.open, f.rest} {
			f.listed[m] = t.set(m.Name+"_listed", nftables.MustConcatSetType(nftables.TypeMark, nftables.TypeEtherAddr))
			f.listed[m].Concatenation = true
		}
	}
	for _, s := range f.routeSets() {
		// A set without a size resizes itself, and cannot be read reliably meanwhile.
		// There is room for the old and the new elements of one transaction.
		s.Size = uint32(2 * max(d.Buckets, MaxPeers+1))
	}
	send := phrase{
		write(macReg, 0), immediate(keyReg, cfg.MAC...), write(keyReg, 6),
		immediate(unix.NFT_REG_1, host32(f.ifindex)...), &expr.Dup{RegDev: unix.NFT_REG_1, IsRegDevSet: true},
	}
	for i := range t.families {
		t.chains = append(t.chains, f.hand(&t.families[i], cfg, send)...)
	}
	base := chain{name: handChain, hook: nftables.ChainHookIngress, priority: handPriority, device: cfg.Interface}
	for i := range t.families {
		base.rules = append(base.rules, t.families[i].toVIP(goTo("vip_"+t.families[i].name))...)
	}
	pieces := chain{name: "pieces", rules: []phrase{rule(f.lapsed(), goTo("orphans")), rule(faster(cfg.fragments()), accept())}}
	for i := range MaxPeers {
		pieces.rules = append(pieces.rules, rule(
			phrase{immediate(bucketReg, host32(uint32(i))...), valueIn(f.peers, bucketReg, macReg)}, count(cntCopied), send))
	}
	pieces.rules = append(pieces.rules, f.restore())
	orphans := chain{name: "orphans", rules: []phrase{
		rule(f.heir(), phrase{valueIn(f.heirs, bucketReg, macReg)}, count(cntForwarded), send),
		f.restore(),
	}}
	t.chains = append(t.chains, pieces, orphans, base)
	t.prune()
}

// lapsed matches when Set has not been called for RoutesTTL.
func (f *forwarding) lapsed() phrase {
	return phrase{immediate(bucketReg, host32(0)...), notIn(f.live, bucketReg)}
}

// heir leaves a key of heirs in bucketReg. It is the same for all fragments of a
// datagram: the bytes are the source address of IPv4, and in that of IPv6.
func (f *forwarding) heir() phrase {
	return phrase{load(networkHeader, keyReg, 12, 4), &expr.Hash{
		SourceRegister: keyReg, DestRegister: bucketReg, Length: 4, Modulus: MaxPeers + 1, Type: expr.HashTypeJenkins,
	}}
}

// hand returns the chains for a family's frames.
func (f *forwarding) hand(v *served, cfg *Config, send phrase) []chain {
	t := f.t
	datagrams := func(match phrase, b buckets) []phrase { return append(f.route(f.open, match, b, send), f.leave()...) }
	connections := func(opens func(bool) phrase, b buckets) []phrase {
		return append(f.route(f.rest, opens(false), b, send), datagrams(opens(true), b)...)
	}
	chains := []chain{{name: "other_" + v.name, rules: datagrams(nil, buckets{from: t.addrBucketOf(&v.packet)})}}
	for k, p := range t.change.Pairs {
		b := t.bucketsOf(v.family, &v.packet, p)
		chains = append(chains,
			chain{name: t.flowChain("tcp", k, v.family), rules: connections(tcpOpens, b)},
			chain{name: t.flowChain("udp", k, v.family), rules: datagrams(bothPorts(p), b)},
			chain{name: t.flowChain("sctp", k, v.family), rules: connections(sctpOpens, b)})
	}
	chains = append(chains, t.icmp(v, accept(), func(b buckets) []phrase { return datagrams(nil, b) })...)
	services := t.services(v, &v.packet, partition.ProtosWithPorts, func(proto uint8, k int) string {
		return t.flowChain(partition.ProtoName(proto), k, v.family)
	})
	rules := []phrase{
		rule(toMAC(cfg.MAC, expr.CmpOpNeq), accept()),
		rule(phrase{load(linkHeader, keyReg, 6, 6), in(f.directors, keyReg)}, accept()),
	}
	rules = append(rules, v.whole(goTo("flow_"+v.name))...)
	rules = append(rules, rule(v.fragment, goTo("pieces")), goTo("flow_"+v.name))
	return append(chains,
		chain{name: "flow_" + v.name, rules: append(services, rule(l4(v.icmp), goTo("icmp_"+v.name)), goTo("other_"+v.name))},
		chain{name: "vip_" + v.name, rules: rules})
}

// route returns the rules that send matching frames to the directors that m names for
// their buckets. A copy shares its bytes with the frame, so a later write costs a copy of
// them. That is why a frame is dropped at once if the Filter does not need it.
func (f *forwarding) route(m *nftables.Set, match phrase, b buckets, send phrase) []phrase {
	forward := rule(phrase{valueIn(m, bucketReg, macReg)}, count(cntForwarded), send)
	foreign := phrase{in(f.foreign, bucketReg)}
	if b.to == nil {
		return []phrase{rule(match, b.from, forward, foreign, drop())}
	}
	// The frame's destination shows where the first copy went. No director may get two.
	another := phrase{load(linkHeader, bucketReg+1, 0, 6), notIn(f.listed[m], bucketReg)}
	sent := matchBytes(linkHeader, 6, expr.CmpOpEq, f.cfg.MAC...)
	return []phrase{
		rule(match, b.from, forward),
		rule(match, b.to, another, forward),
		rule(match, sent, b.from, foreign, b.to, foreign, drop()),
	}
}

// leave returns the rules for a frame that goes on to the Filter. The source shows
// whether a copy of it was sent.
func (f *forwarding) leave() []phrase {
	return []phrase{
		rule(f.lapsed(), matchBytes(linkHeader, 6, expr.CmpOpNeq, f.cfg.MAC...), goTo("orphans")),
		f.restore(),
	}
}

// restore returns the rule that gives a frame its address back of which a copy was
// sent.
func (f *forwarding) restore() phrase {
	return rule(matchBytes(linkHeader, 6, expr.CmpOpEq, f.cfg.MAC...), phrase{immediate(keyReg, f.cfg.MAC...), write(keyReg, 0)})
}

// write writes an Ethernet address from a register.
func write(reg, offset uint32) expr.Any {
	return &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: reg, Base: linkHeader, Offset: offset, Len: 6}
}

func (f *forwarding) macs(name string, key nftables.SetDatatype) *nftables.Set {
	s := f.t.set(name, key)
	s.IsMap, s.DataType = true, nftables.TypeEtherAddr
	return s
}

// Set makes the kernel hand frames on as r says, in one transaction. The first
// time, and when the table is not as it was left, it replaces the table. Call it
// some times within RoutesTTL, with the same Routes if nothing has changed.
func (f *Forwarder) Set(r Routes) error {
	f.mu.Lock()
	if !f.known {
		f.mu.Unlock()
		f.rules.Lock()
		defer f.rules.Unlock()
		f.mu.Lock()
	}
	defer f.mu.Unlock()
	return f.set(r)
}

// set needs mu, and also rules unless the table is known.
func (f *Forwarder) set(r Routes) error {
	if len(r.All) > MaxPeers {
		return fmt.Errorf("nft: %d other directors: at most %d", len(r.All), MaxPeers)
	}
	if f.known && r.equal(&f.now) {
		return f.renew()
	}
	if f.known {
		for _, s := range f.variableSets(r) {
			f.conn.FlushSet(s.Set)
			if err := f.conn.SetAddElements(s.Set, s.elements); err != nil {
				return fmt.Errorf("nft: %w", err)
			}
		}
	} else if err := f.declare(r); err != nil {
		return fmt.Errorf("nft: %w", err)
	}
	err := f.conn.Flush()
	if err == nil && !f.known {
		err = f.inspector.record(f.t, len(f.sets(r)), len(forwarderCounters))
	}
	if err != nil {
		f.known = false
		return fmt.Errorf("nft: table %s: %w", f.t.Name, err)
	}
	f.now, f.known, f.renewed = r, true, time.Now()
	return nil
}

// routeSets returns the sets that hold the Routes.
func (f *forwarding) routeSets() []*nftables.Set {
	return slices.AppendSeq([]*nftables.Set{f.open, f.rest, f.foreign, f.peers, f.directors, f.heirs}, maps.Values(f.listed))
}

// variableSets returns the sets that Set writes, filled for r.
func (f *forwarding) variableSets(r Routes) []filled {
	sets, elements := []filled{{f.live, alive()}}, f.elements(r)
	for _, s := range f.routeSets() {
		sets = append(sets, filled{s, elements[s]})
	}
	return sets
}

func (f *forwarding) sets(r Routes) []filled { return slices.Concat(f.t.maps, f.variableSets(r)) }

// elements returns the content of the routeSets for r.
func (f *forwarding) elements(r Routes) map[*nftables.Set][]nftables.SetElement {
	all := partition.FullSet(f.t.divider.Buckets)
	elements := map[*nftables.Set][]nftables.SetElement{}
	for b := range all.All() {
		for m, route := range map[*nftables.Set]map[int]MAC{f.open: r.Open, f.rest: r.Rest} {
			if mac, ok := route[b]; ok {
				elements[m] = append(elements[m], nftables.SetElement{Key: host32(uint32(b)), Val: bytes.Clone(mac[:])})
			}
		}
		if !r.Held.Has(b) {
			elements[f.foreign] = append(elements[f.foreign], nftables.SetElement{Key: host32(uint32(b))})
		}
	}
	for m, listed := range f.listed {
		for _, e := range elements[m] {
			elements[listed] = append(elements[listed], nftables.SetElement{Key: slices.Concat(e.Key, e.Val, []byte{0, 0})})
		}
	}
	for i, mac := range r.All {
		elements[f.peers] = append(elements[f.peers], nftables.SetElement{Key: host32(uint32(i)), Val: bytes.Clone(mac[:])})
		elements[f.directors] = append(elements[f.directors], nftables.SetElement{Key: bytes.Clone(mac[:])})
	}
	for i := 0; i <= MaxPeers && len(r.All) > 0; i++ {
		mac := r.All[i%len(r.All)]
		elements[f.heirs] = append(elements[f.heirs], nftables.SetElement{Key: host32(uint32(i)), Val: bytes.Clone(mac[:])})
	}
	return elements
}

func (f *Forwarder) String() string {
	f.mu.Lock() // Prepare and Replan replace f.t
	defer f.mu.Unlock()
	return "the table " + f.t.Name
}

// Intact reports whether the table is as Set left it: its hook, rules and routes.
func (f *Forwarder) Intact() (bool, error) {
	f.rules.Lock()
	defer f.rules.Unlock()
	return f.intactLocked()
}

// intactLocked needs the lock rules alone.
func (f *Forwarder) intactLocked() (bool, error) {
	gen, err := f.econn.GetGen()
	if err != nil {
		return false, fmt.Errorf("nft: read the generation: %w", err)
	}
	f.mu.Lock()
	transaction := gen.ID != f.verified
	f.mu.Unlock()
	if same, err := f.inspector.unchanged(f.t, transaction); !same || !transaction {
		return same, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	want := f.elements(f.now)
	for _, s := range f.routeSets() {
		found, err := f.read.GetSetElements(s)
		if err != nil {
			return false, fmt.Errorf("nft: read table %s, set %s: %w", f.t.Name, s.Name, err)
		}
		if !sameElements(found, want[s]) {
			return false, nil
		}
	}
	f.verified = gen.ID
	return true, nil
}

func sameElements(a, b []nftables.SetElement) bool { return maps.Equal(byKey(a), byKey(b)) }

func byKey(elements []nftables.SetElement) map[string]string {
	values := make(map[string]string, len(elements))
	for _, e := range elements {
		values[string(e.Key)] = string(e.Val)
	}
	return values
}

// Restore replaces the table by one that hands frames on as the last Set said.
func (f *Forwarder) Restore() error {
	f.rules.Lock()
	defer f.rules.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.known = false
	return f.set(f.now)
}

// alive is the one element of live.
func alive() []nftables.SetElement {
	return []nftables.SetElement{{Key: host32(0), Timeout: RoutesTTL}}
}

// renew keeps the element of live from lapsing.
func (f *Forwarder) renew() error {
	if time.Since(f.renewed) < RoutesTTL/4 {
		return nil
	}
	f.conn.FlushSet(f.live)
	err := f.conn.SetAddElements(f.live, alive())
	if err == nil {
		err = f.conn.Flush()
	}
	if err != nil {
		f.known = false
		return fmt.Errorf("nft: table %s: %w", f.t.Name, err)
	}
	f.renewed = time.Now()
	f.verified++ // this transaction is no reason to read the table again
	return nil
}

// declare queues the whole table in place of what is there.
func (f *Forwarder) declare(r Routes) error {
	c := f.conn
	c.AddTable(f.t.Table)
	c.DelTable(f.t.Table)
	c.AddTable(f.t.Table)
	for _, name := range forwarderCounters {
		c.AddObj(&nftables.NamedObj{Table: f.t.Table, Name: name, Type: nftables.ObjTypeCounter, Obj: &expr.Counter{}})
	}
	return f.t.add(c, f.t.chains, f.sets(r))
}

// ForwarderStats is what the kernel counted since the table was put in place,
// in packets.
type ForwarderStats struct {
	Forwarded uint64 // handed to the director of their bucket, or see RoutesTTL
	Copied    uint64 // copies of fragments
}

// Stats reads the kernel. If the table is gone the error is ErrGone, and the
// next Set puts it in place again.
func (f *Forwarder) Stats() (s ForwarderStats, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	objs, err := f.read.GetNamedObjects(f.t.Table)
	if errors.Is(err, unix.ENOENT) || err == nil && len(objs) == 0 {
		f.known = false
		return s, fmt.Errorf("nft: table %s: %w", f.t.Name, ErrGone)
	}
	if err != nil {
		return s, fmt.Errorf("nft: read table %s: %w", f.t.Name, err)
	}
	for _, o := range objs {
		named, _ := o.(*nftables.NamedObj)
		if named == nil {
			continue
		}
		if counter, ok := named.Obj.(*expr.Counter); ok && named.Name == cntForwarded {
			s.Forwarded = counter.Packets
		} else if ok && named.Name == cntCopied {
			s.Copied = counter.Packets
		}
	}
	return s, nil
}

// Close removes the table. It may be called twice.
func (f *Forwarder) Close() error {
	f.rules.Lock()
	defer f.rules.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	err := closeConn(&f.econn)
	if f.conn != nil {
		f.conn.AddTable(f.t.Table)
		f.conn.DelTable(f.t.Table)
		if ferr := f.conn.Flush(); ferr != nil {
			err = fmt.Errorf("nft: remove table %s: %w", f.t.Name, ferr)
		}
		err = errors.Join(err, closeConn(&f.conn))
	}
	if f.read != nil {
		err = errors.Join(err, closeConn(&f.read), f.inspector.close())
	}
	return err
}
