package partition

import "fmt"

// A Holding states which packets of a bucket, or of a flow, a director admits.
type Holding uint8

// These are the holdings, from the one that admits least to the one that admits most.
const (
	// Foreign means that the bucket is another director's. No packet is admitted.
	Foreign Holding = iota
	// InMotion means that the bucket is moving to or from another director. Packets of
	// established flows (class Rest) are admitted, unless the other director has opened their
	// flow.
	InMotion
	// Ours means that this director has the bucket open. All packets are admitted.
	Ours
)

// HoldingOf returns which packets of a bucket a director admits. open has the buckets in which
// the director admits new flows, and rest those in which it admits established flows.
func HoldingOf(bucket int, open, rest *Set) Holding {
	switch {
	case open.Has(bucket):
		return Ours
	case rest.Has(bucket):
		return InMotion
	}
	return Foreign
}

// A Stage is how far one director has come in a Change. It determines which of the two plans
// rule, that is, decide new flows. The director admits a new flow only if it owns the flow's
// bucket under each ruling plan. A bucket has one owner, so two directors with a ruling plan
// in common never both admit a new flow.
//
// A plan that has stopped ruling lingers: it still admits established flows.
//
//	                  ┌──► Switched
//	Prepared ──► Both ◄
//	                  └──► Reverted
type Stage uint8

// These are the stages of a Change.
const (
	// In Prepared, the old plan decides all flows. The new plan is loaded, but has no effect.
	Prepared Stage = iota
	// In Both, a new flow is admitted only if both plans give it to this director.
	Both
	// In Switched, the new plan decides new flows. The old plan still admits established
	// flows.
	Switched
	// In Reverted, the change was called off, and the old plan decides new flows again. The
	// new plan still admits established flows.
	Reverted
)

// String returns the stage's name.
func (s Stage) String() string {
	if s > Reverted {
		return fmt.Sprintf("stage %d", s)
	}
	return [...]string{"prepared", "both", "switched", "reverted"}[s]
}

// Holding returns which packets of a flow a director admits at stage s. During a change a flow
// has two buckets: from is the director's holding of the bucket under the old plan, and to of
// the bucket under the new one.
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

// A Verdict is a packet's class and bucket, together with whether one particular director
// admits the packet's flow.
type Verdict struct {
	// Decision has the bucket in whose statistics the packet is counted. During a change that
	// bucket may come from either plan.
	Decision
	Holding Holding

	// Concerned is set if a Change is past the stage Prepared, and its two plans divide the
	// packet's service differently. The connection may then be another director's, and must
	// not be reset.
	Concerned bool
}

// Admits reports whether the director admits the packet. A filter drops a few more packets: it
// remembers the flows that another director opened in a moving bucket, which Admits cannot
// know.
func (v Verdict) Admits() bool { return v.Holding.admitsClass(v.Class) }

func (h Holding) admitsClass(c Class) bool { return h == Ours || h == InMotion && c == Rest }

// Decide returns whether a director at stage s of the change admits a packet, and the packet's
// class and bucket. open has the buckets in which the director admits new flows, and rest
// those in which it admits established flows. The filters are tested against Decide. It does
// not allocate.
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
