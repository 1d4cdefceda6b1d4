package nft

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"

	"saru/partition"
)

// These limits apply to the sets that packets fill. Expired elements count until the kernel's
// garbage collector has run, which a busy ruleset can delay for minutes.
const (
	maxArmed      = 65535
	maxSenders    = 256
	senderTimeout = time.Hour
	maxSuperseded = 65535

	// supersededTimeout is how long a flow's packets are dropped after another director
	// admitted its opening packet.
	supersededTimeout = 60 * time.Second
)

// These are the named counters, one for each outcome of a packet. The fields of Stats describe
// them. The elements of the maps open and rest count each bucket's packets.
const (
	counterAccepted      = "accepted"
	counterFragments     = "fragments"
	counterFragmentFlood = "flood"
	counterUnreassembled = "pieces"
	counterMalformed     = "malformed"
	counterBroadcast     = "broadcast"
	counterNoLease       = "lapsed"
	counterOwnMAC        = "own"
	counterNeighbour     = "neighbour"
	counterSuperseding   = "superseding"
	counterSuperseded    = "superseded"
	counterSilenced      = "silenced"
	// counterUndelayed is not in Stats. It counts the resets that were not delayed because
	// their sets were full.
	counterUndelayed = "undelayed"
	counterLeaks     = "leaks"
	counterArmed     = "armed"
	counterConfirmed = "confirmed"
)

var counterNames = [...]string{
	counterAccepted, counterFragments, counterFragmentFlood, counterUnreassembled, counterMalformed, counterBroadcast, counterNoLease, counterOwnMAC, counterNeighbour,
	counterSuperseding, counterSuperseded, counterSilenced, counterArmed, counterConfirmed, counterLeaks, counterUndelayed,
}

// A table describes a Filter's two nftables tables: their chains, rules and sets.
type table struct {
	// Table is the table of family inet, which decides the packets.
	*nftables.Table
	// gateTable is the table of family netdev, which admits the tagged packets.
	gateTable *nftables.Table
	change    *partition.Change
	// divider is change.From. It is used only for the fields that both plans share.
	divider *partition.Divider
	// edition counts the edits that led to this table.
	edition  uint32
	families []servedFamily

	// open and rest map each bucket to a verdict.
	open, rest                      *nftables.Set
	settling, armed, lease, senders *nftables.Set
	// portBlocks and addrBlocks map a range of ports or addresses to its bucket.
	portBlocks, addrBlocks *nftables.Set
	// stage, owned and held exist only during a change; see stage.go.
	stage, owned, held *nftables.Set

	// chains belong to the inet table, and gateChains to the netdev table.
	chains     []chain
	gateChains []chain
	// constantSets are the sets and maps whose elements never change.
	constantSets []filledSet
}

// A servedFamily is an address family that has a virtual address, with its sets.
type servedFamily struct {
	*family
	// inlineVIPs are the virtual addresses if there are few enough to compare each.
	inlineVIPs []netip.Addr
	// vips is the set of the virtual addresses otherwise.
	vips       *nftables.Set
	superseded *nftables.Set
	// inside is the set of the real servers' networks, or nil.
	inside *nftables.Set

	// unknown holds the resets that were seen, and delayed those that must still wait. Both
	// are nil without Config.ResetDelay.
	unknown, delayed *nftables.Set
}

// maxInlineVIPs is the most virtual addresses for which comparing each is faster than a set
// lookup.
const maxInlineVIPs = 3

// A filledSet is a set together with its elements.
type filledSet struct {
	*nftables.Set
	elements []nftables.SetElement
}

func newTable(name string, c *partition.Change, edition uint32, queued bool) *table {
	d := c.From
	t := &table{
		Table:     &nftables.Table{Name: name, Family: nftables.TableFamilyINet},
		gateTable: &nftables.Table{Name: name, Family: nftables.TableFamilyNetdev},
		change:    c, divider: d, edition: edition,
	}
	// Buckets have the type TypeMark only because it is four bytes in host order, like the
	// result of the hash. The packet mark is neither read nor written.
	if !queued {
		t.open = t.newBucketMap("open", d.Buckets)
		t.rest = t.newBucketMap("rest", d.Buckets)
		t.portBlocks = t.addBlockMap("blocks_port", nftables.TypeInetService)
		t.addrBlocks = t.addBlockMap("blocks_address", nftables.TypeIPAddr)
	}
	if c.Differs() {
		t.stage = t.newDynamicSet(fmt.Sprint("stage_v", edition), nftables.TypeMark, maxArmed)
		t.owned, t.held = t.newSet("owned", nftables.TypeMark), t.newSet("held", nftables.TypeMark)
		// A set with a fixed size never resizes itself.
		t.owned.Size, t.held.Size = uint32(2*d.Buckets), uint32(2*d.Buckets)
	}
	t.settling = t.newSet("settling", nftables.TypeMark)
	t.settling.HasTimeout = true
	t.armed = t.newDynamicSet("armed", nftables.TypeMark, maxArmed)
	t.lease = t.newDynamicSet("lease", nftables.TypeEtherAddr, maxSenders)
	t.senders = t.newDynamicSet("senders", nftables.TypeEtherAddr, maxSenders)
	for i := range families {
		t.addFamily(&families[i])
	}
	return t
}

func (t *table) newSet(name string, key nftables.SetDatatype) *nftables.Set {
	s := &nftables.Set{Table: t.Table, Name: name, KeyType: key, KeyByteOrder: binaryutil.BigEndian}
	if key == nftables.TypeMark {
		s.KeyByteOrder = binaryutil.NativeEndian
	}
	return s
}

func (t *table) newDynamicSet(name string, key nftables.SetDatatype, size uint32) *nftables.Set {
	s := t.newSet(name, key)
	s.Dynamic, s.HasTimeout, s.Size = true, true, size
	return s
}

// newBucketMap returns a map from each bucket to its verdict, with a counter in each element.
// A fixed size makes the kernel choose its fastest kind of set (nft_hash_fast_ops in
// net/netfilter/nft_set_hash.c).
func (t *table) newBucketMap(name string, buckets int) *nftables.Set {
	s := t.newSet(name, nftables.TypeMark)
	s.IsMap, s.DataType, s.Counter, s.Size = true, nftables.TypeVerdict, true, uint32(buckets)
	return s
}

// addBlockMap adds and returns the interval map from a field's value to its bucket. It returns
// nil if no division uses partition.ByBlock on a field of this type.
func (t *table) addBlockMap(name string, key nftables.SetDatatype) *nftables.Set {
	const addrs = partition.SrcAddr | partition.DstAddr
	isAddr := key == nftables.TypeIPAddr
	if !slices.ContainsFunc(slices.Concat(t.change.From.Divisions, t.change.To.Divisions), func(d partition.Division) bool {
		return d.Method == partition.ByBlock && (d.Sense&addrs != 0) == isAddr
	}) {
		return nil
	}
	s := t.newSet(name, key)
	s.IsMap, s.DataType, s.Interval, s.Constant = true, nftables.TypeMark, true, true
	var elements []nftables.SetElement
	for b := range t.divider.Buckets {
		start := binary.BigEndian.AppendUint32(nil, uint32(t.divider.BlockStart(b, int(key.Bytes)*8)))[4-key.Bytes:]
		if b > 0 {
			elements = append(elements, nftables.SetElement{Key: start, IntervalEnd: true})
		}
		elements = append(elements, nftables.SetElement{Key: start, Val: nativeUint32(uint32(b))})
	}
	t.constantSets = append(t.constantSets, filledSet{s, elements})
	return s
}

// addFamily adds a family and its sets to the table, if the family has a virtual address.
func (t *table) addFamily(f *family) {
	var vips []netip.Prefix
	networks := false
	for _, v := range t.divider.VIPs {
		if f.hasAddr(v.Addr()) {
			vips, networks = append(vips, v), networks || !v.IsSingleIP()
		}
	}
	if len(vips) == 0 {
		return
	}
	s := servedFamily{family: f}
	if !networks && len(vips) <= maxInlineVIPs {
		for _, v := range vips {
			s.inlineVIPs = append(s.inlineVIPs, v.Addr())
		}
	} else {
		s.vips = t.addAddressSet("vips_"+f.name, f, vips, networks)
	}
	s.superseded = t.newDynamicSet("superseded_"+f.name, nftables.MustConcatSetType(
		f.addrType, f.addrType, nftables.TypeInetService, nftables.TypeInetService, nftables.TypeInetProto), maxSuperseded)
	s.superseded.Concatenation = true
	t.addInsideSet(&s)
	t.families = append(t.families, s)
}

// addAddressSet adds and returns a constant set of addresses. If networks is set, it is an
// interval set.
func (t *table) addAddressSet(name string, f *family, prefixes []netip.Prefix, networks bool) *nftables.Set {
	set := t.newSet(name, f.addrType)
	set.Constant, set.Interval = true, networks
	var elements []nftables.SetElement
	for _, v := range prefixes {
		elements = append(elements, nftables.SetElement{Key: v.Addr().AsSlice()})
		if end := lastAddr(v).Next(); networks && end.IsValid() {
			elements = append(elements, nftables.SetElement{Key: end.AsSlice(), IntervalEnd: true})
		}
	}
	t.constantSets = append(t.constantSets, filledSet{set, elements})
	return set
}

// vipRules returns rules that apply action to the packets for a virtual address.
func (s *servedFamily) vipRules(action exprs) (rules []exprs) {
	for _, a := range s.inlineVIPs {
		rules = append(rules, rule(s.matchFamily(), matchBytes(networkHeader, s.packet.vipAddr, expr.CmpOpEq, a.AsSlice()...), action))
	}
	if s.vips != nil {
		rules = append(rules, rule(s.matchFamily(),
			exprs{loadPayload(networkHeader, keyReg, s.packet.vipAddr, s.packet.addrLen), inSet(s.vips, keyReg)}, action))
	}
	return rules
}

// mirror returns the family for packets from a virtual address, with source and destination
// exchanged.
func (s servedFamily) mirror() *servedFamily {
	f := *s.family
	f.packet = f.packet.mirror()
	s.family = &f
	return &s
}

// lastAddr returns the last address of a network.
func lastAddr(p netip.Prefix) netip.Addr {
	a := p.Masked().Addr().AsSlice()
	for i := p.Bits(); i < len(a)*8; i++ {
		a[i/8] |= 0x80 >> (i % 8)
	}
	last, _ := netip.AddrFromSlice(a)
	return last
}

// pruneUnusedChains drops the chains that have no hook, and to which no rule or map refers.
// Most pairs of divisions occur with only one protocol and family. Unused rules are costly,
// because the kernel walks all rules that use a map whenever another such rule
// (nf_tables_bind_set) or an element is added.
func (t *table) pruneUnusedChains() {
	referenced := map[string]bool{}
	for _, ch := range t.chains {
		for _, r := range ch.rules {
			if v, ok := r[len(r)-1].(*expr.Verdict); ok {
				referenced[v.Chain] = true
			}
		}
	}
	for _, m := range t.constantSets {
		for _, e := range m.elements {
			if e.VerdictData != nil {
				referenced[e.VerdictData.Chain] = true
			}
		}
	}
	t.chains = slices.DeleteFunc(t.chains, func(ch chain) bool { return ch.hook == nil && !referenced[ch.name] })
}

// queueRemove queues the removal of both nftables tables. It adds each first, so that a
// missing table is no error.
func (t *table) queueRemove(c *nftables.Conn) {
	for _, kt := range []*nftables.Table{t.Table, t.gateTable} {
		if kt != nil {
			c.AddTable(kt)
			c.DelTable(kt)
		}
	}
}

// queueDeclare queues the whole table on c, with all buckets closed and no lease.
func (t *table) queueDeclare(c *nftables.Conn) error {
	for kt := range t.kernelTables {
		c.AddTable(kt)
	}
	for _, name := range counterNames {
		c.AddObj(&nftables.NamedObj{Table: t.Table, Name: name, Type: nftables.ObjTypeCounter, Obj: &expr.Counter{}})
	}
	if err := t.queueCreateWithRules(c, t.chains, t.initialSets()); err != nil {
		return err
	}
	for i := range t.gateChains {
		t.gateChains[i].queueDeclare(c, t.gateTable)
		t.gateChains[i].queueRules(c, t.gateTable)
	}
	return nil
}

// initialSets returns all sets of a Filter's table, with all buckets closed.
func (t *table) initialSets() []filledSet {
	sets := slices.Clone(t.constantSets)
	for _, plain := range []*nftables.Set{t.settling, t.armed, t.lease, t.senders} {
		sets = append(sets, filledSet{Set: plain})
	}
	for _, f := range t.families {
		sets = append(sets, filledSet{Set: f.superseded})
		if f.unknown != nil {
			sets = append(sets, filledSet{Set: f.unknown}, filledSet{Set: f.delayed})
		}
	}
	for _, m := range t.bucketMaps() {
		sets = append(sets, filledSet{m, bucketElements(partition.FullSet(t.divider.Buckets), Desired{})})
	}
	sets = append(sets, t.filledBucketSets(Desired{})...)
	if t.stage != nil {
		sets = append(sets, filledSet{t.stage, stageElements(partition.Prepared)})
	}
	return sets
}

// secrets holds random values that each Open chooses anew.
type secrets struct {
	// datagramKey authenticates the Filter's datagrams.
	datagramKey [renewalSecretLen]byte
	// acceptTag marks a packet of one of our buckets, for the gate and the input chain.
	acceptTag [4]byte
	// fragmentTag marks a fragment that the gate lets in for reassembly.
	fragmentTag [4]byte
}

func newSecrets() (s secrets) {
	rand.Read(s.datagramKey[:])
	for s.acceptTag == [4]byte{} || s.fragmentTag == [4]byte{} || s.acceptTag == s.fragmentTag {
		rand.Read(s.acceptTag[:])
		rand.Read(s.fragmentTag[:])
	}
	return s
}

// A chain describes an nftables chain and its rules. It is a base chain if hook is set.
type chain struct {
	name string
	// chainType defaults to filter.
	chainType nftables.ChainType
	hook      *nftables.ChainHook
	priority  nftables.ChainPriority
	device    string
	rules     []exprs
}

// queueDeclare queues the chain without its rules, since these may refer to chains and sets
// that do not exist yet.
func (ch *chain) queueDeclare(c *nftables.Conn, t *nftables.Table) {
	nc := &nftables.Chain{Name: ch.name, Table: t}
	if ch.hook != nil {
		policy := nftables.ChainPolicyAccept
		nc.Type, nc.Hooknum, nc.Priority, nc.Device, nc.Policy = cmp.Or(ch.chainType, nftables.ChainTypeFilter), ch.hook, &ch.priority, ch.device, &policy
	}
	c.AddChain(nc)
}

// queueRules queues the chain's rules.
func (ch *chain) queueRules(c *nftables.Conn, t *nftables.Table) {
	nc := &nftables.Chain{Name: ch.name, Table: t}
	for _, r := range ch.rules {
		c.AddRule(&nftables.Rule{Table: t, Chain: nc, Exprs: r})
	}
}
