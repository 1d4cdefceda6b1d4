package nft

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"saru/partition"
)

// This file expresses partition.Change.Decide as rules. Only the chains of services that a
// change concerns have them.
//
// The set stage holds the stage as its only element. It is empty for partition.Both,
// which opens the fewest flows. So a packet that meets the set between the removal of one
// element and the addition of the next is judged safely.
//
// Removed elements stay in their hash chain until the collector has run, usually within a
// second, and a chain takes 16 (RHT_ELASTICITY). If a stage is entered more often than
// that meanwhile, the set stays empty and Enter fails.

// opStage is the operation of Enter's datagram. Its n is a stageNumber.
const opStage = 'S'

// supersede is the chain that notes a flow as another director's, and returns.
const supersede = "supersede"

// buckets computes a packet's bucket by each plan. to is nil where the plans agree.
type buckets struct{ from, to phrase }

// bucketsOf is bucketOf for both plans.
func (t *table) bucketsOf(f *family, l *layout, p partition.Pair) buckets {
	by := func(d partition.Division) phrase {
		if d == (partition.Division{}) {
			return t.remoteBucket(f)
		}
		return t.bucketOf(f, l, d)
	}
	if !p.Differs() {
		return buckets{from: by(p.From)}
	}
	return buckets{by(p.From), by(p.To)}
}

// A kind of packet is judged by rules of its own.
type kind uint8

const (
	datagram    kind = iota // of class Open, without a connection
	opening                 // of class Open: SYN or INIT
	established             // of class Rest
)

// judgement returns the rules that judge the packets that match. Each packet meets the map
// open or rest once, and is counted there.
func (t *table) judgement(k kind, match phrase, b buckets) []phrase {
	fates := t.open
	if k == established {
		fates = t.rest
	}
	decide := func(bucket phrase, ifOwned string) phrase {
		return rule(bucket, phrase{fateIn(fates, bucketReg)}, goTo(ifOwned))
	}
	if b.to == nil {
		return []phrase{rule(match, decide(b.from, ours))}
	}
	rules := []phrase{rule(match, t.at(partition.Prepared), decide(b.from, ours))}
	for _, c := range []struct {
		when, ruling, other phrase
		ifOwned             string
	}{
		{t.at(partition.Switched), b.to, b.from, ours},
		{t.at(partition.Reverted), b.from, b.to, ours},
		// Both rule. If one plan says "owned", the other decides.
		{rule(b.to, phrase{in(t.owned, bucketReg)}), b.from, b.to, ours},
		{nil, b.to, b.from, moving},
	} {
		onlyOther := rule(match, c.when, c.ruling, phrase{notIn(t.held, bucketReg)}, c.other, phrase{in(t.held, bucketReg)})
		switch k {
		case opening:
			rules = append(rules, rule(onlyOther, jump(supersede)))
		case established:
			rules = append(rules, rule(onlyOther, decide(nil, moving)))
		}
		rules = append(rules, rule(match, c.when, decide(c.ruling, c.ifOwned)))
	}
	return rules
}

// at matches during a stage other than partition.Both.
func (t *table) at(s partition.Stage) phrase { return phrase{stageKey(s), in(t.stage, keyReg)} }

func stageKey(s partition.Stage) expr.Any { return immediate(keyReg, host32(uint32(s))...) }

func stageElements(s partition.Stage) []nftables.SetElement {
	if s == partition.Both {
		return nil
	}
	return keys(partition.SetOf(int(s)))
}

// stageNumber has the edition, so that the rules of another change ignore the datagram.
func (t *table) stageNumber(s partition.Stage) uint64 { return uint64(t.edition)<<32 | uint64(s) }

// stageRules returns the rules that consume Enter's datagrams.
func (t *table) stageRules(authentic phrase) (rules []phrase) {
	if t.stage == nil {
		return nil
	}
	named := []partition.Stage{partition.Prepared, partition.Switched, partition.Reverted}
	for s := range partition.Reverted + 1 {
		r := rule(authentic, transport(udpHeader+renewalOp, opStage),
			transport(udpHeader+renewalLen-8, binary.BigEndian.AppendUint64(nil, t.stageNumber(s))...))
		for _, other := range named {
			if other != s {
				r = append(r, stageKey(other), remove(t.stage, keyReg))
			}
		}
		if slices.Contains(named, s) {
			r = append(r, stageKey(s), update(t.stage, keyReg, 0))
		}
		rules = append(rules, rule(r, drop()))
	}
	return rules
}

// bucketSets returns the sets owned and held, if the table has them, with their buckets.
// They repeat the maps open and rest, which cannot be asked without a verdict.
func (t *table) bucketSets(d Desired) map[*nftables.Set]partition.Set {
	if t.owned == nil {
		return nil
	}
	return map[*nftables.Set]partition.Set{t.owned: d.Open, t.held: d.Rest}
}

func (t *table) filledBucketSets(d Desired) (sets []filled) {
	for s, buckets := range t.bucketSets(d) {
		sets = append(sets, filled{s, keys(buckets)})
	}
	return sets
}

// keys returns numbers as the elements of a set.
func keys(numbers partition.Set) (elements []nftables.SetElement) {
	for n := range numbers.All() {
		elements = append(elements, nftables.SetElement{Key: host32(uint32(n))})
	}
	return elements
}
