package lanwatch

import (
	"maps"
	"slices"
	"sync"
)

// The detectors, as keys of Faults.
const (
	NoAnswers    = "answers"
	StormControl = "flood"
	NoFlooding   = "flooding"
)

// Faults holds the LAN's current faults. It is safe for concurrent use.
type Faults struct {
	mu   sync.Mutex
	says map[string]string // by detector
}

// Set records a detector's fault, or clears it with "". It reports whether the fault is
// new.
func (l *Faults) Set(watcher, says string) (news bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.says == nil {
		l.says = map[string]string{}
	}
	news = says != "" && l.says[watcher] == ""
	l.says[watcher] = says
	return news
}

// Has reports whether a watcher has found something.
func (l *Faults) Has(watcher string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.says[watcher] != ""
}

// All returns the troubles, in the order of the watchers' names.
func (l *Faults) All() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := []string{}
	for _, watcher := range slices.Sorted(maps.Keys(l.says)) {
		if says := l.says[watcher]; says != "" {
			out = append(out, says)
		}
	}
	return out
}
