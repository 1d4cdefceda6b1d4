package probe

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// Times and limits of the schedule.
const (
	// AnswerWithin is a probe's shortest timeout: see Patience.
	AnswerWithin = 400 * time.Millisecond
	// MaxRate is how many probes a director sends a second, at most. With several
	// shares it is divided among them, but each has minRate.
	MaxRate = 9
	minRate = 2

	touchLasts = time.Minute // for Report.Touched

	watchers = 3 // of one director
	stale    = 5 // turns without an outcome, after which a view is none
)

// Patience returns a probe's timeout. A long lease means that the machines may stall, so
// answers may be late. The upper limit leaves a trial time for a verdict.
func Patience(lease time.Duration) time.Duration {
	return min(max(AnswerWithin, lease/2), untriedFor/(2*silences))
}

// A Field describes the cluster to a Watcher.
type Field struct {
	Directors []Director // those that are heard, this one too; in any order
	Services  int        // number of virtual services to probe, at least 1
	Served    bool       // real servers accept connections to them; else they are a guess
	Local     bool       // the directors are the servers, so a handshake costs no more than a Touch
}

// A Director is one of those that share the clients.
type Director struct {
	Name    string
	Reports bool // it probes others and reports the results
	Open    bool // it has buckets that a probe can be sent into, and has had them for a moment
	Settled bool // it resets unknown connections there; false for some time after a move
}

// An Attempt is one probe that is to be sent.
type Attempt struct {
	To      string
	Kind    Kind
	Service int // number of the virtual service, below Field.Services

	services int
	served   bool
	sent     time.Duration
	turn     time.Duration // between two probes of one director
}

// A Watcher schedules one director's probes and keeps their results. It is not safe for
// concurrent use.
type Watcher struct {
	self    string
	every   time.Duration // between two probes of one director
	rate    int           // probes a second, at most
	records map[string]*record
	sent    []time.Duration // the probes of the last second, oldest first
}

// NewWatcher returns the watcher of the director called self, for one of so many
// shares.
func NewWatcher(self string, shares int) *Watcher {
	every := time.Second * time.Duration((watchers*shares+MaxRate-1)/MaxRate)
	return &Watcher{self: self, every: every, rate: max(minRate, MaxRate/shares), records: map[string]*record{}}
}

// Watched returns the directors that self probes. The directors form a ring, sorted by
// name. Each is probed by the three reporting directors before it.
func Watched(self string, all []Director) (names []string) {
	ring := slices.SortedFunc(slices.Values(all), func(a, b Director) int { return cmp.Compare(a.Name, b.Name) })
	at := slices.IndexFunc(ring, func(d Director) bool { return d.Name == self })
	if at < 0 {
		return nil
	}
	between := 0 // directors that report, from self to the one that is looked at
	for i := 1; i < len(ring) && between < watchers; i++ {
		d := ring[(at+i)%len(ring)]
		names = append(names, d.Name)
		if d.Reports {
			between++
		}
	}
	return names
}

// Next returns the probes that are due. Each must be answered with Done, within
// Patience and a little. Call it every 100 ms or so.
func (w *Watcher) Next(now time.Duration, f Field) (due []Attempt) {
	watched := Watched(w.self, f.Directors)
	for name := range w.records {
		if !slices.Contains(watched, name) {
			delete(w.records, name)
		}
	}
	w.sent = slices.DeleteFunc(w.sent, func(at time.Duration) bool { return now-at >= time.Second })
	for _, name := range watched {
		if w.records[name] == nil {
			w.records[name] = &record{due: now, tried: now, since: now}
		}
	}
	// If the rate does not allow all probes, the most overdue go first.
	slices.SortStableFunc(watched, func(a, b string) int { return cmp.Compare(w.records[a].due, w.records[b].due) })
	for _, name := range watched {
		r := w.records[name]
		d := f.Directors[slices.IndexFunc(f.Directors, func(d Director) bool { return d.Name == name })]
		lasts := stale * w.every
		if !d.Open { // its trial must not meet the old view, however long a turn is
			lasts = trialAfter - time.Second
		}
		if now-r.tried >= lasts {
			*r = record{due: r.due, waits: r.waits, sent: r.sent, tried: now, deaf: r.deaf, reached: r.reached, since: now}
		}
		r.open = d.Open
		if !d.Open || r.waits || now < r.due || len(w.sent) >= w.rate {
			continue
		}
		a := Attempt{To: name, Kind: r.kind(d.Settled), Service: r.good, services: max(1, f.Services), served: f.Served, sent: now, turn: w.every}
		if f.Local && r.quiet == 0 && r.touchedAt != 0 && now-r.touchedAt < touchLasts/2 {
			a.Kind = Handshake // which finds a dead server a turn sooner
		}
		if a.Kind == Handshake {
			a.Service = r.service
			r.service++
		}
		a.Service %= a.services
		r.sent++
		r.waits = true
		// Where few watch many, each of these has its turn less often.
		r.due = now + w.every*time.Duration(1+(len(watched)-1)/MaxRate)
		w.sent = append(w.sent, now)
		due = append(due, a)
	}
	return due
}

// Hear shortens long turns while any report has doubts. If all directors fail at once, a view
// from before would else be proof against the director that was probed first.
func (w *Watcher) Hear(reports map[string]Report) {
	doubts := false
	for _, r := range reports {
		for _, v := range r.Views {
			doubts = doubts || v == Doubtful
		}
	}
	for _, r := range w.records {
		if doubts && w.every > time.Second && r.view == Serves {
			r.due = min(r.due, r.tried+time.Second)
		}
	}
}

// Done records the outcome of a probe.
func (w *Watcher) Done(now time.Duration, a Attempt, o Outcome) {
	r := w.records[a.To]
	if r == nil {
		return // it is not watched any more
	}
	r.waits = false
	r.add(now, a, o)
	if r.suspicious() {
		r.due = min(r.due, max(now, a.sent+AnswerWithin))
	}
}

// Due returns when Next has something to return at the earliest, if nothing changes
// but time.
func (w *Watcher) Due() time.Duration {
	next := time.Duration(math.MaxInt64)
	for _, r := range w.records {
		if r.open && !r.waits {
			next = min(next, r.due)
		}
	}
	if len(w.sent) >= w.rate {
		next = max(next, w.sent[0]+time.Second)
	}
	return next
}

// Report returns this director's report. The caller sets Reach.
func (w *Watcher) Report(now time.Duration) Report {
	r := Report{Views: map[string]View{}}
	for name, of := range w.records {
		if v := of.says(now); v != Unknown {
			r.Views[name] = v
		}
		r.Touched = r.Touched || of.touchedAt != 0 && now-of.touchedAt < touchLasts
	}
	return r
}

// Since returns this director's view of another, and since when it has it.
func (w *Watcher) Since(name string) (View, time.Duration) {
	if r := w.records[name]; r != nil {
		return r.view, r.since
	}
	return Unknown, 0
}
