package partition

import "fmt"

// A Holding states which packets of a bucket, or of a flow, a director admits.
type Holding uint8

// The holdings, from least to most.
const (
	// Foreign admits no packets.
	Foreign Holding = iota
	// InMotion admits packets of class Rest, unless another director has opened their flow.
	InMotion
	// Ours admits all packets.
	Ours
)

// HoldingOf returns a director's holding of a bucket, given its open set and its established
// set.
func HoldingOf(bucket int, open, rest *Set) Holding {
	switch {
	case open.Has(bucket):
		return Ours
	case rest.Has(bucket):
		return InMotion
	}
	return Foreign
}

// A Stage is one director's step in a Change. It determines which of the two plans rule. The
// director admits a new flow only if it owns the flow's bucket under each ruling plan. A
// bucket has one owner, so two directors with a ruling plan in common never both admit a new
// flow.
//
// A plan that has stopped ruling lingers: it still admits established flows.
//
//	                  ┌──► Switched
//	Prepared ──► Both ◄
//	                  └──► Reverted
type Stage uint8

// The stages.
const (
	// In Prepared, From rules and To has no effect.
	Prepared Stage = iota
	// In Both, both plans rule.
	Both
	// In Switched, To rules and From lingers.
	Switched
	// In Reverted, From rules and To lingers.
	Reverted
)

// String returns the stage's name.
func (s Stage) String() string {
	if s > Reverted {
		return fmt.Sprintf("stage %d", s)
	}
	return [...]string{"prepared", "both", "switched", "reverted"}[s]
}

// Holding returns the holding of a flow, given the holdings of its bucket under the old plan
// and under the new one.
func (s Stage) Holding(from, to Holding) Holding {
	ruling := min(from, to)
	switch s {
	case Prepared:
		return from
	case Switched:
		ruling = to
	case Reverted:
		ruling = from
	}
	if ruling == Foreign && from != to {
		return InMotion
	}
	return ruling
}

// A Verdict is a Decision together with one director's holding of the packet's flow.
type Verdict struct {
	// Decision comes from the plan in whose bucket the packet is counted.
	Decision
	Holding Holding

	// Concerned is set if both plans apply to the packet, and divide its service differently.
	// The connection may then be another director's, and must not be reset.
	Concerned bool
}

// Admits reports whether the director admits the packet. It does not know of superseded flows,
// which another director has opened and a filter still drops.
func (v Verdict) Admits() bool { return v.Holding.admitsClass(v.Class) }

func (h Holding) admitsClass(c Class) bool { return h == Ours || h == InMotion && c == Rest }

// Decide is Divider.Decide for a director at stage s of the change, with the open set open and
// the established set rest. The filters are tested against it. It does not allocate.
func (c *Change) Decide(p *Packet, s Stage, open, rest *Set) Verdict {
	first := Verdict{Decision: c.From.Decide(p)}
	if first.Bucket < 0 {
		return first
	}
	first.Holding = HoldingOf(first.Bucket, open, rest)
	if s == Prepared {
		return first
	}
	second := Verdict{Decision: c.To.Decide(p)}
	second.Holding = HoldingOf(second.Bucket, open, rest)
	holding := s.Holding(first.Holding, second.Holding)
	concerned := c.From.divisionAt(first.Division) != c.To.divisionAt(second.Division)

	// Count the packet in a bucket whose holding explains the verdict, and prefer the ruling
	// plan's bucket.
	if s == Switched || s == Both && second.Holding != Ours {
		first, second = second, first
	}
	if !first.Admits() && holding.admitsClass(first.Class) {
		first = second
	}
	return Verdict{first.Decision, holding, concerned}
}
