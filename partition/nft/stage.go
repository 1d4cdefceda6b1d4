package nft

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"saru/partition"
)

// This file expresses partition.Change.Decide as rules. Only the chains of the services that a
// change affects have these rules.
//
// The set stage holds the stage as its only element. It is empty for partition.Both, which
// admits the fewest new flows. So a packet gets a safe verdict even if it arrives between the
// removal of one element and the addition of the next.
//
// Removed elements stay in their hash chain until the collector has run, usually within a
// second, and a chain takes 16 (RHT_ELASTICITY). If a stage is entered more often than
// that meanwhile, the set stays empty and Enter fails.

// opStage is the operation of Enter's datagram. Its n is a stageNumber.
const opStage = 'S'

// chainSupersede is the chain that records a flow as another director's, and returns.
const chainSupersede = "supersede"

// A bucketExprs holds the expressions that compute a packet's bucket under each plan. to is
// nil if the plans agree.
type bucketExprs struct{ from, to exprs }

// computeBuckets is computeBucket for both plans.
func (t *table) computeBuckets(f *family, l *layout, p partition.Pair) bucketExprs {
	by := func(d partition.Division) exprs {
		if d == (partition.Division{}) {
			return t.computeOutboundBucket(f)
		}
		return t.computeBucket(f, l, d)
	}
	if !p.Differs() {
		return bucketExprs{from: by(p.From)}
	}
	return bucketExprs{by(p.From), by(p.To)}
}

// A packetKind selects the rules that decide a packet.
type packetKind uint8

const (
	// kindDatagram is a packet of class Open that belongs to no connection.
	kindDatagram packetKind = iota
	// kindOpening is a TCP SYN or an SCTP INIT, of class Open.
	kindOpening
	// kindEstablished is a packet of class Rest.
	kindEstablished
)

// verdictRules returns the rules that give the matching packets their verdict. Each packet is
// looked up once in the map open or rest, which also counts it.
func (t *table) verdictRules(k packetKind, match exprs, b bucketExprs) []exprs {
	verdicts := t.open
	if k == kindEstablished {
		verdicts = t.rest
	}
	decide := func(bucket exprs, ifOwned string) exprs {
		return rule(bucket, exprs{verdictMap(verdicts, bucketReg)}, goTo(ifOwned))
	}
	if b.to == nil {
		return []exprs{rule(match, decide(b.from, chainOurs))}
	}
	rules := []exprs{rule(match, t.matchStage(partition.Prepared), decide(b.from, chainOurs))}
	for _, c := range []struct {
		when, ruling, other exprs
		ifOwned             string
	}{
		{t.matchStage(partition.Switched), b.to, b.from, chainOurs},
		{t.matchStage(partition.Reverted), b.from, b.to, chainOurs},
		// The last two cases are for the stage Both. If the bucket is ours under one plan, the
		// other plan decides.
		{rule(b.to, exprs{inSet(t.owned, bucketReg)}), b.from, b.to, chainOurs},
		{nil, b.to, b.from, chainMoving},
	} {
		onlyOther := rule(match, c.when, c.ruling, exprs{notInSet(t.held, bucketReg)}, c.other, exprs{inSet(t.held, bucketReg)})
		switch k {
		case kindOpening:
			rules = append(rules, rule(onlyOther, jump(chainSupersede)))
		case kindEstablished:
			rules = append(rules, rule(onlyOther, decide(nil, chainMoving)))
		}
		rules = append(rules, rule(match, c.when, decide(c.ruling, c.ifOwned)))
	}
	return rules
}

// matchStage matches while the change is at stage s, which must not be partition.Both.
func (t *table) matchStage(s partition.Stage) exprs {
	return exprs{loadStageKey(s), inSet(t.stage, keyReg)}
}

func loadStageKey(s partition.Stage) expr.Any { return immediate(keyReg, nativeUint32(uint32(s))...) }

func stageElements(s partition.Stage) []nftables.SetElement {
	if s == partition.Both {
		return nil
	}
	return keyElements(partition.SetOf(int(s)))
}

// stageNumber returns the n of Enter's datagram. It includes the edition, so that the rules of
// another change ignore the datagram.
func (t *table) stageNumber(s partition.Stage) uint64 { return uint64(t.edition)<<32 | uint64(s) }

// stageRules returns the rules that consume Enter's datagrams.
func (t *table) stageRules(authentic exprs) (rules []exprs) {
	if t.stage == nil {
		return nil
	}
	named := []partition.Stage{partition.Prepared, partition.Switched, partition.Reverted}
	for s := range partition.Reverted + 1 {
		r := rule(authentic, matchTransport(udpHeaderLen+renewalOpOffset, opStage),
			matchTransport(udpHeaderLen+renewalLen-8, binary.BigEndian.AppendUint64(nil, t.stageNumber(s))...))
		for _, other := range named {
			if other != s {
				r = append(r, loadStageKey(other), deleteElement(t.stage, keyReg))
			}
		}
		if slices.Contains(named, s) {
			r = append(r, loadStageKey(s), updateElement(t.stage, keyReg, 0))
		}
		rules = append(rules, rule(r, drop()))
	}
	return rules
}

// bucketSets returns the sets owned and held with their buckets, or nil outside a change. They
// duplicate the maps open and rest, since a rule cannot query those maps without taking their
// verdict.
func (t *table) bucketSets(d Desired) map[*nftables.Set]partition.Set {
	if t.owned == nil {
		return nil
	}
	return map[*nftables.Set]partition.Set{t.owned: d.Open, t.held: d.Rest}
}

func (t *table) filledBucketSets(d Desired) (sets []filledSet) {
	for s, buckets := range t.bucketSets(d) {
		sets = append(sets, filledSet{s, keyElements(buckets)})
	}
	return sets
}

// keyElements returns the numbers as the elements of an nftables set.
func keyElements(numbers partition.Set) (elements []nftables.SetElement) {
	for n := range numbers.All() {
		elements = append(elements, nftables.SetElement{Key: nativeUint32(uint32(n))})
	}
	return elements
}
