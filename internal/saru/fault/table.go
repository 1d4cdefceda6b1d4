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
	// Hysteresis is how long faults must last, or be gone, to move a share. See Kind for
	// the faults that it applies to.
	Hysteresis = 10 * time.Second
)

// A Table holds the active faults of one director for one share. The zero Table is empty.
// It is not safe for concurrent use.
type Table struct {
	// faults is sorted by source, then by subject.
	faults []Fault
	// degraded applies the hysteresis to the Definite and Transient faults.
	degraded debouncer
	// hasNewDefinite reports that a Definite fault was set since the last Tick. Such a fault
	// counts until the next Tick, even if it is cleared sooner.
	hasNewDefinite bool
	// reason explains the Definite and Transient faults as of the last Tick, unless a
	// Definite fault was set since. Then it is the text of that fault.
	reason string
}

// Set records f, or clears the fault of f's source and subject if f has no message. It
// returns the previous fault, or the zero Fault. A fault that only changes keeps its Since.
func (t *Table) Set(now time.Time, f Fault) (previous Fault) {
	i, found := t.search(f.Source, f.Subject)
	f.Since = now
	if found {
		previous = t.faults[i]
		f.Since = previous.Since
		t.faults = slices.Delete(t.faults, i, i+1)
	}
	if f.IsActive() {
		t.faults = slices.Insert(t.faults, i, f)
	}
	if f.degradesAs(Definite) {
		t.hasNewDefinite, t.reason = true, f.Text()
	}
	return previous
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
		case f.degradesAs(Definite):
			definite = append(definite, f.Text())
		case f.degradesAs(Transient) && transient == "":
			transient = f.Text()
		}
	}
	slices.Sort(definite)
	t.hasNewDefinite, t.reason = false, cmp.Or(strings.Join(definite, "; "), transient)
	t.degraded.value = t.degraded.value || len(definite) > 0
	t.degraded.sample(now, t.reason != "")
}

func (t *Table) search(source Source, subject string) (index int, found bool) {
	return slices.BinarySearchFunc(t.faults, Fault{Source: source, Subject: subject}, func(a, b Fault) int {
		return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.Subject, b.Subject))
	})
}

func (f Fault) degradesAs(k Kind) bool { return f.IsActive() && f.Effect == Degrade && f.Kind == k }

// A debouncer is a boolean that follows its samples once they have differed from it for
// Hysteresis.
type debouncer struct {
	value bool
	// isChanging reports that all samples since changingSince have differed from value.
	isChanging    bool
	changingSince time.Time
}

func (d *debouncer) sample(now time.Time, input bool) {
	switch {
	case input == d.value:
		d.isChanging = false
	case !d.isChanging:
		// Count from this sample, not from the previous one: the machine may have stalled.
		d.isChanging, d.changingSince = true, now
	case now.Sub(d.changingSince) >= Hysteresis:
		d.value, d.isChanging = input, false
	}
}
