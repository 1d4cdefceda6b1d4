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

	"saru/internal/base/prefix"
	"saru/internal/kernel/nftable"
	"saru/partition"
)

// These limits apply to the sets that packets fill. Expired elements count until the kernel's
// garbage collector has run, which a busy ruleset can delay for minutes.
const (
	maxArmedHeartbeats  = nftable.DefaultDynamicSize
	maxLeaseElements    = 256
	maxMACSetSize       = 256
	ownMACSenderTimeout = time.Hour
	maxSupersededFlows  = nftable.DefaultDynamicSize

	// supersededFlowTimeout is how long a flow's packets are dropped after another director
	// admitted its opening packet.
	supersededFlowTimeout = 60 * time.Second
)

// These are the names of the table's counters, one for each outcome of a packet. The fields of
// Stats describe them. The elements of table.bucketCounters count each bucket's packets.
const (
	counterAccepted           = "accepted"
	counterFragments          = "fragments"
	counterFragmentFlood      = "flood"
	counterUnreassembled      = "pieces"
	counterMalformed          = "malformed"
	counterBroadcast          = "broadcast"
	counterNoLease            = "lapsed"
	counterOwnMAC             = "own"
	counterNeighbourDiscovery = "neighbour"
	counterSupersedingOpens   = "superseding"
	counterSupersededDrops    = "superseded"
	counterResetsSuppressed   = "silenced"
	// counterResetsUndelayed is not in Stats. It counts the TCP resets that were not delayed
	// because the sets that remember them were full.
	counterResetsUndelayed     = "undelayed"
	counterUntranslatedDrops   = "leaks"
	counterHeartbeatsArmed     = "armed"
	counterHeartbeatsConfirmed = "confirmed"
	// Stats.Bypassing is the difference of these two.
	counterBypassing, counterBypassingServed = "bypassing", "bypassing_served"
	// counterUntagged is not in Stats. It counts those packets of counterNoLease that reached a
	// Companion's input chain without the accept tag.
	counterUntagged = "untagged"
)

var counterNames = [...]string{
	counterAccepted, counterFragments, counterFragmentFlood, counterUnreassembled, counterMalformed, counterBroadcast, counterNoLease, counterOwnMAC, counterNeighbourDiscovery,
	counterSupersedingOpens, counterSupersededDrops, counterResetsSuppressed, counterHeartbeatsArmed, counterHeartbeatsConfirmed, counterUntranslatedDrops, counterBypassing,
	counterBypassingServed, counterResetsUndelayed, counterUntagged,
}

// A table describes a Filter's two nftables tables: their chains, rules and sets.
type table struct {
	// Table is the table of family inet, which decides the packets.
	*nftables.Table
	// netdevTable is the table of family netdev, which admits the tagged packets.
	netdevTable *nftables.Table
	// change holds the old and the new plan. They are equal while the plan is not changing.
	change *partition.Change
	// divider is change.From. It is used only for the fields that both plans share.
	divider *partition.Divider
	// editCount counts the edits (calls of Prepare) that led to this table. It keeps the names
	// of new chains and sets apart from the old ones.
	editCount uint32
	families  []vipFamily

	// openVerdicts and restVerdicts map each bucket to the verdict for its new flows and for
	// its established flows.
	openVerdicts, restVerdicts *nftables.Set
	// bucketCounters has a set for each of those maps, whose elements count the buckets' packets.
	// nft 0.9.8 cannot load a map with counters.
	bucketCounters []*nftables.Set
	// settlingBuckets holds the buckets whose unknown connections get no reset.
	// armedHeartbeats holds the heartbeats that can still be confirmed. lease holds
	// nftable.UnsavableKey until the lease ends. ownMACSenders holds the hosts that sent to the
	// interface's own MAC.
	settlingBuckets, armedHeartbeats, lease, ownMACSenders *nftables.Set
	// revocationTokens holds the tokens that can end the lease. revoked holds nftable.UnsavableKey
	// for a lease after one has.
	revocationTokens, revoked *nftables.Set
	// bucketByPortRange and bucketByAddrRange map a range of ports or addresses to its bucket,
	// for partition.ByBlock.
	bucketByPortRange, bucketByAddrRange *nftables.Set
	// These sets exist only during a change of the plan; see stage.go. stageSet holds the
	// current stage. openBuckets and restBuckets list the buckets whose new flows and
	// established flows are admitted.
	stageSet, openBuckets, restBuckets *nftables.Set

	// chains belong to the inet table, and netdevChains to the netdev table.
	chains       []chain
	netdevChains []chain
	// spareMuteChains are not in the kernel; see mute_input.go.
	spareMuteChains []chain
	// constantSets are the sets and maps whose elements never change.
	constantSets []setWithElements
}

// A vipFamily is an address family that has a virtual address, with its sets.
type vipFamily struct {
	*ipFamily
	// isInNetdevTable is set in the table of a Forwarder.
	isInNetdevTable bool
	// inlineVIPs are the virtual addresses if there are few enough to compare each.
	inlineVIPs []netip.Addr
	// vipSet holds the virtual addresses if inlineVIPs does not.
	vipSet *nftables.Set
	// supersededFlows holds the flows that another director has opened in a moving bucket.
	supersededFlows *nftables.Set
	// realServerNetworks is the set of the real servers' networks under LVS-NAT, or nil.
	realServerNetworks *nftables.Set
	// routedFlows holds the connections that a standby routes to real servers. It is nil except under
	// LVS-NAT with one owner.
	routedFlows *nftables.Set

	// seenResets holds this host's recent TCP resets of unknown connections, and delayedResets
	// those of them that must still wait. Both are nil without Config.ResetDelay.
	seenResets, delayedResets *nftables.Set
}

// maxInlineVIPs is the most virtual addresses for which comparing each is faster than a set
// lookup.
const maxInlineVIPs = 3

// A setWithElements is a set together with its elements.
type setWithElements struct {
	*nftables.Set
	elements []nftables.SetElement
}

func newTable(name string, c *partition.Change, edition uint32, queued bool) *table {
	d := c.From
	t := &table{
		Table:       &nftables.Table{Name: name, Family: nftables.TableFamilyINet},
		netdevTable: &nftables.Table{Name: name, Family: nftables.TableFamilyNetdev},
		change:      c, divider: d, editCount: edition,
	}
	if !queued {
		t.openVerdicts = t.newBucketMap("open", d.Buckets)
		t.restVerdicts = t.newBucketMap("rest", d.Buckets)
		t.bucketCounters = []*nftables.Set{t.newCounterSet("open_packets", d.Buckets), t.newCounterSet("rest_packets", d.Buckets)}
		t.bucketByPortRange = t.addRangeToBucketMap("blocks_port", nftables.TypeInetService)
		t.bucketByAddrRange = t.addRangeToBucketMap("blocks_address", nftables.TypeIPAddr)
	}
	if c.Differs() {
		t.stageSet = nftable.MakeDynamic(t.newSet(fmt.Sprint("stage_v", edition), nftables.TypeMark), maxArmedHeartbeats)
		t.openBuckets, t.restBuckets = t.newNumberSet("owned"), t.newNumberSet("held")
		// A set with a fixed size never resizes itself.
		t.openBuckets.Size, t.restBuckets.Size = uint32(2*d.Buckets), uint32(2*d.Buckets)
	}
	t.settlingBuckets = t.newNumberSet("settling")
	t.settlingBuckets.HasTimeout = true
	t.armedHeartbeats = nftable.MakeDynamic(t.newNumberSet("armed"), maxArmedHeartbeats)
	t.lease = nftable.MakeDynamic(nftable.NewUnsavableSet(t.Table, "lease"), maxLeaseElements)
	t.revocationTokens = nftable.MakeDynamic(t.newNumberSet("tokens"), maxArmedHeartbeats)
	t.revoked = nftable.MakeDynamic(nftable.NewUnsavableSet(t.Table, "revoked"), maxLeaseElements)
	t.ownMACSenders = nftable.MakeDynamic(t.newSet("senders", nftables.TypeEtherAddr), maxMACSetSize)
	for i := range ipFamilies {
		t.addFamily(&ipFamilies[i])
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

// newNumberSet returns a set of buckets or other numbers.
func (t *table) newNumberSet(name string) *nftables.Set {
	return t.newSet(name, nftables.TypeMark)
}

func (t *table) newMap(name string, key, value nftables.SetDatatype) *nftables.Set {
	s := t.newSet(name, key)
	s.IsMap = true
	s.DataType = value
	return s
}

// addConstantSet adds and returns a set whose elements never change. The tamperDetector watches
// them, since the kernel's flag for such sets would make the reload of a saved ruleset fail.
func (t *table) addConstantSet(s *nftables.Set, elements []nftables.SetElement) *nftables.Set {
	if !s.Interval {
		// With a size the kernel takes a fixed hash table, whose lookup is faster. There is room
		// for the elements of a saved ruleset, which a reload adds.
		s.Size = uint32(2 * len(elements))
	}
	t.constantSets = append(t.constantSets, setWithElements{s, elements})
	return s
}

// addDispatchMap adds a constant verdict map, and returns the rule that applies it to a key that
// begins at protoReg.
func (t *table) addDispatchMap(name string, f *vipFamily, keyType nftables.SetDatatype, key exprs, elements []nftables.SetElement) exprs {
	name += "_" + f.name + "_" + t.nameSuffix(len(t.constantSets))
	m := t.addConstantSet(t.newMap(name, keyType, nftables.TypeVerdict), elements)
	return rule(f.matchFamily(), nftable.ListKeyAs(keyType, key...), exprs{verdictMap(m, protoReg)})
}

// newBucketMap returns a map from each bucket to its verdict.
// A fixed size makes the kernel choose its fastest kind of set (nft_hash_fast_ops in
// net/netfilter/nft_set_hash.c).
func (t *table) newBucketMap(name string, buckets int) *nftables.Set {
	s := t.newMap(name, nftables.TypeMark, nftables.TypeVerdict)
	s.Size = uint32(buckets)
	return s
}

// newCounterSet is like newBucketMap, for a set with a counter in each element.
func (t *table) newCounterSet(name string, buckets int) *nftables.Set {
	s := t.newNumberSet(name)
	s.Counter = true
	s.Size = uint32(buckets)
	return s
}

// addRangeToBucketMap adds and returns the interval map from a field's value to its bucket. It
// returns nil if no division uses partition.ByBlock on a field of this type.
func (t *table) addRangeToBucketMap(name string, key nftables.SetDatatype) *nftables.Set {
	const addrs = partition.SrcAddr | partition.DstAddr
	isAddr := key == nftables.TypeIPAddr
	if !slices.ContainsFunc(slices.Concat(t.change.From.Divisions, t.change.To.Divisions), func(d partition.Division) bool {
		return d.Method == partition.ByBlock && (d.Sense&addrs != 0) == isAddr
	}) {
		return nil
	}
	// nft would list a mark with its bytes swapped, and the kernel would refuse that at a reload.
	s := t.newMap(name, key, nftables.TypeIPAddr)
	s.Interval = true
	var elements []nftables.SetElement
	for b := range t.divider.Buckets {
		start := binary.BigEndian.AppendUint32(nil, uint32(t.divider.BlockStart(b, int(key.Bytes)*8)))[4-key.Bytes:]
		if b > 0 {
			elements = append(elements, nftables.SetElement{Key: start, IntervalEnd: true})
		}
		elements = append(elements, nftables.SetElement{Key: start, Val: nativeUint32(uint32(b))})
	}
	return t.addConstantSet(s, elements)
}

// addFamily adds a family and its sets to the table, if the family has a virtual address.
func (t *table) addFamily(f *ipFamily) {
	var vips []netip.Prefix
	networks := false
	for _, v := range t.divider.VIPs {
		if f.isFamilyOf(v.Addr()) {
			vips, networks = append(vips, v), networks || !v.IsSingleIP()
		}
	}
	if len(vips) == 0 {
		return
	}
	s := vipFamily{ipFamily: f, isInNetdevTable: t.Family == nftables.TableFamilyNetdev}
	if !networks && len(vips) <= maxInlineVIPs {
		for _, v := range vips {
			s.inlineVIPs = append(s.inlineVIPs, v.Addr())
		}
	} else {
		s.vipSet = t.addAddressSet(t.vipSetName(f), f, vips, networks)
	}
	s.supersededFlows = nftable.MakeDynamic(t.newSet("superseded_"+f.name, nftables.MustConcatSetType(
		f.addrType, f.addrType, nftables.TypeInetService, nftables.TypeInetService, nftables.TypeInetProto)), maxSupersededFlows)
	t.addRealServerNetworkSet(&s)
	t.families = append(t.families, s)
}

// vipSetName returns the name of a family's set of virtual addresses. Each edit has a new set,
// since it may change the addresses.
func (t *table) vipSetName(f *ipFamily) string {
	if t.editCount == 0 {
		return "vips_" + f.name
	}
	return fmt.Sprintf("vips_%s_v%d", f.name, t.editCount)
}

// addAddressSet adds and returns a constant set of addresses. If networks is set, it is an
// interval set.
func (t *table) addAddressSet(name string, f *ipFamily, prefixes []netip.Prefix, networks bool) *nftables.Set {
	set := t.newSet(name, f.addrType)
	set.Interval = networks
	var elements []nftables.SetElement
	for _, v := range prefixes {
		elements = append(elements, nftables.SetElement{Key: v.Addr().AsSlice()})
		if end := prefix.LastAddr(v).Next(); networks && end.IsValid() {
			elements = append(elements, nftables.SetElement{Key: end.AsSlice(), IntervalEnd: true})
		}
	}
	return t.addConstantSet(set, elements)
}

// vipRules returns rules that apply action to the packets for a virtual address.
func (v *vipFamily) vipRules(action exprs) (rules []exprs) {
	for _, a := range v.inlineVIPs {
		rules = append(rules, rule(v.matchFamily(), matchBytes(networkHeader, v.packetLayout.vipOffset, expr.CmpOpEq, a.AsSlice()...), action))
	}
	if v.vipSet != nil {
		rules = append(rules, rule(v.matchFamily(),
			exprs{loadPayload(networkHeader, keyReg, v.packetLayout.vipOffset, v.packetLayout.addrLen), inSet(v.vipSet, keyReg)}, action))
	}
	return rules
}

// reversed returns the family for packets from a virtual address, with source and destination
// exchanged.
func (v vipFamily) reversed() *vipFamily {
	f := *v.ipFamily
	f.packetLayout = f.packetLayout.reversed()
	v.ipFamily = &f
	return &v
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

// enqueueRemove adds the removal of both nftables tables to the pending transaction of c. It
// creates each first, so that a missing table is no error.
func (t *table) enqueueRemove(c *nftables.Conn) {
	for _, kt := range []*nftables.Table{t.Table, t.netdevTable} {
		if kt != nil {
			c.AddTable(kt)
			c.DelTable(kt)
		}
	}
}

// enqueueDeclare adds the creation of the whole table to the pending transaction of c, with
// all buckets closed and no lease.
func (t *table) enqueueDeclare(c *nftables.Conn) error {
	for kt := range t.kernelTables {
		c.AddTable(kt)
	}
	for _, name := range counterNames {
		c.AddObj(&nftables.NamedObj{Table: t.Table, Name: name, Type: nftables.ObjTypeCounter, Obj: &expr.Counter{}})
	}
	if err := t.enqueueCreateWithRules(c, t.chains, t.initialSets()); err != nil {
		return err
	}
	for i := range t.netdevChains {
		t.netdevChains[i].enqueueDeclare(c, t.netdevTable)
		t.netdevChains[i].enqueueRules(c, t.netdevTable)
	}
	return nil
}

// initialSets returns all sets of a Filter's table, with all buckets closed.
func (t *table) initialSets() []setWithElements {
	sets := slices.Clone(t.constantSets)
	for _, plain := range []*nftables.Set{t.settlingBuckets, t.armedHeartbeats, t.lease, t.revocationTokens, t.revoked, t.ownMACSenders} {
		sets = append(sets, setWithElements{Set: plain})
	}
	for _, f := range t.families {
		sets = append(sets, setWithElements{Set: f.supersededFlows})
		if f.routedFlows != nil {
			sets = append(sets, setWithElements{Set: f.routedFlows})
		}
		if f.seenResets != nil {
			sets = append(sets, setWithElements{Set: f.seenResets}, setWithElements{Set: f.delayedResets})
		}
	}
	for _, m := range t.bucketVerdictMaps() {
		sets = append(sets, setWithElements{m, bucketElements(partition.FullSet(t.divider.Buckets), Desired{})})
	}
	for _, s := range t.bucketCounters {
		sets = append(sets, setWithElements{s, numbersToSetElements(partition.FullSet(t.divider.Buckets))})
	}
	sets = append(sets, t.filledBucketLookupSets(Desired{})...)
	if t.stageSet != nil {
		sets = append(sets, setWithElements{t.stageSet, stageElements(partition.Prepared)})
	}
	return sets
}

// filterSecrets holds random values that each Open chooses anew.
type filterSecrets struct {
	// renewalKey authenticates the Filter's datagrams.
	renewalKey [renewalSecretLen]byte
	// acceptTag is the value of skb->priority that marks a packet of one of our buckets, so
	// that the netdev table and the input chain admit it.
	acceptTag [4]byte
	// fragmentTag is the value of skb->priority that marks a fragment, so that the netdev
	// table lets it in for reassembly.
	fragmentTag [4]byte
}

func newSecrets() (s filterSecrets) {
	rand.Read(s.renewalKey[:])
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

// enqueueDeclare adds the chain to the pending transaction of c. It leaves out the rules,
// since these may refer to chains and sets that do not exist yet.
func (ch *chain) enqueueDeclare(c *nftables.Conn, t *nftables.Table) {
	nc := &nftables.Chain{Name: ch.name, Table: t}
	if ch.hook != nil {
		policy := nftables.ChainPolicyAccept
		nc.Type = cmp.Or(ch.chainType, nftables.ChainTypeFilter)
		nc.Hooknum = ch.hook
		nc.Priority = &ch.priority
		nc.Device = ch.device
		nc.Policy = &policy
	}
	c.AddChain(nc)
}

// enqueueRules adds the chain's rules to the pending transaction of c.
func (ch *chain) enqueueRules(c *nftables.Conn, t *nftables.Table) {
	nc := &nftables.Chain{Name: ch.name, Table: t}
	for _, r := range ch.rules {
		c.AddRule(&nftables.Rule{Table: t, Chain: nc, Exprs: r})
	}
}
