package probe

import "time"

// A Kind is a type of probe.
type Kind uint8

// The kinds of probes.
const (
	Touch     Kind = iota // an ACK of no connection, which the director resets
	Handshake             // a SYN to a virtual service
)

// An Outcome is the result of a probe.
type Outcome uint8

// The outcomes.
const (
	Void     Outcome = iota // it says nothing: the bucket moved, or the probe was not sent
	Silence                 // no answer within Patience
	Refused                 // the director itself reset it
	Declined                // a real server or an unknown sender reset it
	Accepted                // a SYN-ACK; any answer where nothing is known to accept connections
)

func (o Outcome) String() string {
	return [...]string{"void", "silence", "reset", "declined", "accepted"}[o]
}

// A View is one director's result of probing another.
type View uint8

// The views.
const (
	Unknown  View = iota // not probed recently
	Serves               // connections are accepted
	Doubtful             // some of the last probes failed, and some did not
	Unclear              // the last connections were not accepted, and that need not be the director's fault
	Unserved             // none of many was, so no real server is reached
	Refuses              // the director has none of the services
	Silent               // nothing comes back
)

func (v View) String() string {
	switch v {
	case Serves:
		return "answered"
	case Doubtful:
		return "sometimes answered"
	case Unclear:
		return "unclear"
	case Unserved:
		return "answered by no real server"
	case Refuses:
		return "refused"
	case Silent:
		return "not answered"
	}
	return "not tried"
}

// Fails reports whether the last connections were not accepted, whatever the cause.
func (v View) Fails() bool { return v >= Unclear }

// When something that all directors need comes back, the views of them recover one after
// another. So a view that has just recovered is no proof against the others for some turns.
const (
	recovery         = 3
	recoveryUnserved = 15 // the first of ten real servers may be back alone
)

// The thresholds for a worse view.
const (
	doubts    = 2               // probes in a row that failed: it may serve, but is no proof that clients are served
	silences  = 5               // probes in a row without an answer
	refusals  = 3               // handshakes in a row refused, and of each service one
	refusedOf = 8               // of so many services at most
	unserved  = 30              // handshakes in a row that failed: of ten real servers nine may be dead
	failedFor = 2 * time.Second // since the first of them was sent
)

// A record is a Watcher's state for one director.
type record struct {
	view  View
	since time.Duration // of view
	proof time.Duration // from when on the view Serves is reported

	open    bool          // it has buckets to probe
	due     time.Duration // the next probe
	waits   bool          // for an answer
	sent    int           // probes, to choose the next one's kind
	service int           // of the next handshake
	good    int           // the service that was answered last, for touches
	tried   time.Duration // when a probe last had an outcome

	quiet      int           // probes in a row without an answer
	quietSince time.Duration // when the first of them had been sent
	hands      int           // handshakes among them

	served       bool          // real servers should accept handshakes
	unserved     int           // handshakes in a row that no real server accepted
	refused      int           // of these, in a row, those that the director refused
	refusedSince time.Duration // when the first of them had been sent

	reached bool // a closed port was answered once, so no firewall hid it then

	touchedAt time.Duration // when a touch was last answered, or 0
	untouched int           // touches in a row without an answer
	deaf      bool          // to touches, though it serves: a firewall drops them
}

// add notes the outcome of a probe.
func (r *record) add(now time.Duration, a Attempt, o Outcome) {
	if o == Void {
		return
	}
	r.tried, r.served = now, a.served
	if r.view == Unserved {
		r.proof = now + recoveryUnserved*a.turn
	} else if r.view.Fails() {
		r.proof = max(r.proof, now+recovery*a.turn)
	}
	if o == Silence {
		r.silence(now, a)
		return
	}
	r.quiet, r.hands, r.good = 0, 0, a.Service
	if a.Kind == Touch {
		r.untouched, r.deaf, r.touchedAt = 0, false, now
		if r.view == Silent { // it is back, and whether it serves is not known yet
			r.change(now, Unknown)
		}
		return
	}
	if o == Accepted {
		r.deaf = r.deaf || r.untouched >= 2
		r.unserved, r.refused, r.reached = 0, 0, !a.served
		r.change(now, Serves)
		return
	}
	r.unserved++
	if o != Refused {
		r.refused = 0
	} else if r.refused++; r.refused == 1 {
		r.refusedSince = a.sent
	}
	switch {
	case r.refused >= max(refusals, min(a.services, refusedOf)) && now-r.refusedSince >= failedFor:
		r.change(now, Refuses)
	case r.refused == 0 && r.unserved >= refusals:
		r.change(now, r.vain())
	}
}

// vain returns the view after several handshakes that no real server accepted.
func (r *record) vain() View {
	if r.served && r.unserved >= unserved {
		return Unserved
	}
	return Unclear
}

// silence notes that a probe was not answered. Real servers can be silent, and
// only a director that resets no touch is silent itself.
func (r *record) silence(now time.Duration, a Attempt) {
	if r.quiet++; r.quiet == 1 {
		r.quietSince = a.sent
	}
	if a.Kind == Touch {
		r.untouched++
	} else {
		r.hands++
		r.unserved++
		r.refused = max(0, r.refused-1) // one may be lost, and a real server is silent each time
	}
	expected := a.served || r.reached
	switch {
	case r.quiet >= silences && r.untouched >= 2 && r.hands >= 2 && now-r.quietSince >= failedFor && !r.deaf && expected:
		r.change(now, Silent)
	case r.unserved >= refusals && r.refused == 0 && (r.deaf || r.untouched == 0 || !expected):
		r.change(now, r.vain())
	}
}

func (r *record) change(now time.Duration, v View) {
	if r.view != v {
		r.view, r.since = v, now
	}
}

// says returns the view to report.
func (r *record) says(now time.Duration) View {
	if r.view == Serves && (r.quiet >= doubts || r.unserved >= doubts || now < r.proof) {
		return Doubtful
	}
	return r.view
}

// kind returns the kind of the next probe.
func (r *record) kind(settled bool) Kind {
	if r.refused > 0 || !settled || r.sent%2 == 1 || r.unserved >= refusals && r.untouched == 0 && r.sent%4 != 0 {
		return Handshake
	}
	return Touch
}

// suspicious reports whether the last probes failed, and the view does not say why
// yet: then the next ones follow soon.
func (r *record) suspicious() bool {
	switch r.view {
	case Silent, Refuses, Unserved:
		return false
	case Unclear:
		return r.served && r.unserved > 0
	}
	return r.quiet > 0 || r.refused > 0 || r.view == Serves && r.unserved == 1
}
