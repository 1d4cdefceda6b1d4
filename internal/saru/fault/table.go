package fault

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

const (
	// TickInterval is how often Table.Tick must be called.
	TickInterval = time.Second
	// Hysteresis is how long faults must last before a director is degraded, and how long they
	// must be gone before it recovers. See Effect for the faults that it applies to.
	Hysteresis = 10 * time.Second
)

// A Table holds the active faults of one director for one share. The zero Table is empty.
// It is not safe for concurrent use.
type Table struct {
	// faults is sorted by source, then by subject.
	faults []Fault
	// degradedDebouncer applies the hysteresis to faults with EffectDegrade and
	// EffectDegradeLater.
	degradedDebouncer debouncer
	// hasNewImmediateFault means that a fault with EffectDegrade was set since the
	// last Tick. It degrades the director until the next Tick, even if it is cleared sooner.
	hasNewImmediateFault bool
	// degradedReason is the text of the faults that degradedDebouncer saw at the last Tick. A
	// newer fault with EffectDegrade replaces it at once.
	degradedReason string
}

// Set records f, or clears the fault of f's source and subject if f has no message. It returns
// the previous fault, or the zero Fault. A fault that replaces an active one keeps its
// BeganAt.
func (t *Table) Set(now time.Time, f Fault) (previous Fault) {
	i, found := t.search(f.Source, f.Subject)
	f.BeganAt = now
	if found {
		previous = t.faults[i]
		f.BeganAt = previous.BeganAt
		t.faults = slices.Delete(t.faults, i, i+1)
	}
	if f.IsActive() {
		t.faults = slices.Insert(t.faults, i, f)
	}
	if f.Effect() == EffectDegrade {
		t.hasNewImmediateFault = true
		t.degradedReason = f.Text()
	}
	return previous
}

// ReplacePolled replaces all faults of the polled sources. Those of one source keep their order.
func (t *Table) ReplacePolled(polled []Fault) {
	t.faults = append(slices.DeleteFunc(t.faults, func(f Fault) bool { return f.Source.isPolled() }), polled...)
	slices.SortStableFunc(t.faults, func(a, b Fault) int { return cmp.Compare(a.Source, b.Source) })
}

// Get returns the fault of a source and subject, or the zero Fault.
func (t *Table) Get(source Source, subject string) Fault {
	if i, found := t.search(source, subject); found {
		return t.faults[i]
	}
	return Fault{}
}

// All returns a copy of the active faults, sorted by source and subject.
func (t *Table) All() []Fault { return slices.Clone(t.faults) }

// Warnings returns the texts of the faults that the status lists. It never returns nil.
func (t *Table) Warnings() []string {
	texts := []string{}
	for _, f := range t.faults {
		if f.IsWarning() {
			texts = append(texts, f.Text())
		}
	}
	return texts
}

// Tick advances the hysteresis. Call it once in each TickInterval.
func (t *Table) Tick(now time.Time) {
	var definite []string
	transient := ""
	for _, f := range t.faults {
		switch {
		case f.Effect() == EffectDegrade:
			definite = append(definite, f.Text())
		case f.Effect() == EffectDegradeLater && transient == "":
			transient = f.Text()
		}
	}
	slices.Sort(definite)
	t.hasNewImmediateFault = false
	t.degradedReason = cmp.Or(strings.Join(definite, "; "), transient)
	if len(definite) > 0 {
		t.degradedDebouncer.stableValue = true
	}
	t.degradedDebouncer.addSample(now, t.degradedReason != "")
}

// EndRecovery makes a director fit at once if its faults are over.
func (t *Table) EndRecovery() {
	if !slices.ContainsFunc(t.faults, func(f Fault) bool { return f.Effect() == EffectDegrade || f.Effect() == EffectDegradeLater }) {
		*t = Table{faults: t.faults}
	}
}

func (t *Table) search(source Source, subject string) (index int, found bool) {
	return slices.BinarySearchFunc(t.faults, Fault{Source: source, Subject: subject}, func(a, b Fault) int {
		return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.Subject, b.Subject))
	})
}

// A debouncer is a boolean that follows its samples once they have differed from it for
// Hysteresis.
type debouncer struct {
	stableValue bool
	// isChanging means that all samples since changingSince have differed from stableValue.
	isChanging    bool
	changingSince time.Time
}

func (d *debouncer) addSample(now time.Time, input bool) {
	switch {
	case input == d.stableValue:
		d.isChanging = false
	case !d.isChanging:
		// Count from this sample, not from the previous one: the machine may have stalled.
		d.isChanging = true
		d.changingSince = now
	case now.Sub(d.changingSince) >= Hysteresis:
		d.stableValue = input
		d.isChanging = false
	}
}
