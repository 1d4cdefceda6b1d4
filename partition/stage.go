package partition

import "fmt"

// A Holding is how much of a bucket, or of a flow, a director accepts.
type Holding uint8

// The holdings, from least to most.
const (
	Foreign  Holding = iota // nothing
	InMotion                // class Rest, unless another director has opened the flow
	Ours                    // everything
)

// HoldingOf returns the holding of a bucket by a director's two sets.
func HoldingOf(bucket int, open, rest *Set) Holding {
	switch {
	case open.Has(bucket):
		return Ours
	case rest.Has(bucket):
		return InMotion
	}
	return Foreign
}

// A Stage says which plans of a Change rule on one director. The director opens a flow
// only if it owns the flow's bucket by each ruling plan. A bucket has one owner, so two
// directors with a ruling plan in common never both open a flow.
//
// A plan that has ruled lingers: it still admits established flows.
//
//	                  ┌──► Switched
//	Prepared ──► Both ◄
//	                  └──► Reverted
type Stage uint8

// The stages.
const (
	Prepared Stage = iota // From rules, and To has no effect
	Both                  // both rule
	Switched              // To rules, and From lingers
	Reverted              // From rules, and To lingers
)

// String returns the stage's name.
func (s Stage) String() string {
	if s > Reverted {
		return fmt.Sprintf("stage %d", s)
	}
	return [...]string{"prepared", "both", "switched", "reverted"}[s]
}

// Holding returns the holding of a flow, given that of its bucket by each plan.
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

// A Verdict is one director's judgement of a packet.
type Verdict struct {
	Decision // by the plan in whose bucket the packet is counted
	Holding  Holding

	// Concerned is set if two plans judged the packet, and divide its service differently.
	// Its connection may then be another director's, and must not be reset.
	Concerned bool
}

// Admits reports whether the director accepts the packet, unless its flow is superseded.
func (v Verdict) Admits() bool { return v.Holding.admits(v.Class) }

func (h Holding) admits(c Class) bool { return h == Ours || h == InMotion && c == Rest }

// Decide is Divider.Decide for a director in the middle of a change, whose buckets are open
// and rest. The filters are tested against it. It does not allocate.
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
	concerned := c.From.numbered(first.Division) != c.To.numbered(second.Division)

	// The packet counts in a bucket that explains its fate, by the ruling plan if possible.
	if s == Switched || s == Both && second.Holding != Ours {
		first, second = second, first
	}
	if !first.Admits() && holding.admits(first.Class) {
		first = second
	}
	return Verdict{first.Decision, holding, concerned}
}
