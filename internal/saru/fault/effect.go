package fault

// This file decides whether evidence moves clients. A move ends a proxy's connections and promotes a
// database, so clients move only to a director that is known to be better.

// A Class is the kind of evidence that a source gives.
type Class uint8

// The classes.
const (
	// ClassOther may concern all directors alike, or no client. It only warns.
	ClassOther Class = iota + 1
	// ClassFact is a fact about this director. Its clients move if another director lacks that fault.
	ClassFact
	// ClassOrder is the operator's own check, and acts as it is configured.
	ClassOrder
	// ClassComparison is a test that fails through this director and succeeds through another.
	ClassComparison
)

// A Harm is what a detector has seen of a director's ability to serve.
type Harm uint8

// The harms.
const (
	HarmUnproven Harm = iota // Nothing shows that clients would be better off elsewhere.
	HarmPassing              // The director serves worse now, which may pass by itself.
	HarmLasting              // The director serves worse until it is repaired.
	HarmTotal                // The director serves nobody.
	HarmPast                 // It served nobody, and only new clients can show whether that is over.
	HarmUnsafe               // It lacks its link or its filter, so it cannot hold a lease.
)

// An Effect is what a fault does to a director's share. The buckets of a degraded director move to a
// fitter one, if there is any.
type Effect uint8

// The effects.
const (
	// EffectWarn leaves the share where it is.
	EffectWarn Effect = iota
	// EffectDegrade degrades the director at once. It recovers when it has had no fault with this
	// effect or the next for the time Hysteresis.
	EffectDegrade
	// EffectDegradeLater degrades the director when it has had one such fault or another for the time
	// Hysteresis.
	EffectDegradeLater
	// EffectOutage degrades the director and gives it the least weight, without hysteresis.
	EffectOutage
	// EffectTrial gives the director only a few buckets.
	EffectTrial
	// EffectFailTracker degrades the director without hysteresis, since a tracker has its own. The more
	// such faults a director has, the less fit it is. Each is worse than EffectDegrade, and better than
	// an outage.
	EffectFailTracker
	// EffectWithdraw is like EffectFailTracker, but the director gives its buckets up even if nobody
	// takes them. It first hands them over, if it can.
	EffectWithdraw
	// EffectCloseShare stops admitting the share's packets at once, even if nobody can take over.
	EffectCloseShare
)

// effects is the rule. What it does not list is a warning.
var effects = [...][HarmUnsafe + 1]Effect{
	ClassFact:       {HarmPassing: EffectDegradeLater, HarmLasting: EffectDegrade, HarmTotal: EffectOutage, HarmUnsafe: EffectCloseShare},
	ClassOrder:      {HarmLasting: EffectFailTracker, HarmTotal: EffectWithdraw},
	ClassComparison: {HarmLasting: EffectDegrade, HarmTotal: EffectOutage, HarmPast: EffectTrial},
}

// Effect returns what f does to the director's share.
func (f Fault) Effect() Effect {
	if !f.IsActive() {
		return EffectWarn
	}
	return effects[sources[f.Source].class][f.Harm]
}

// Degrades reports whether f makes the director less fit than a healthy one, and leaves it open.
func (f Fault) Degrades() bool { return f.Effect() != EffectWarn && f.Effect() != EffectCloseShare }
