package prober

import (
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/probe"
)

// A ruling is a finding about one director on one way.
type ruling struct {
	probe.Finding
	way *clientWay
	out bool // the director has given its share away for a fault
}

// worse returns the one of two rulings that the operator has to know.
func worse(a, b ruling) ruling {
	if a.way != nil && (a.Fault || !b.Fault && a.View >= b.View) {
		return a
	}
	return b
}

// statusAfter returns the status that follows s by a ruling.
func statusAfter(s api.ClientsStatus, v ruling, now time.Time) api.ClientsStatus {
	if s.Fails && !v.Fault && v.out {
		return s // without buckets it cannot be probed, and a trial may still fail
	}
	is := api.ClientsStatus{View: v.View.String(), Since: s.Since, By: append([]string{}, v.By...), Fails: v.Fault, Faults: s.Faults}
	switch {
	case v.way.field.Served:
	case v.View == probe.Serves:
		is.View = api.Reached
	case v.View == probe.Silent && !v.Fault: // all may have a firewall that lets only clients in
		is.View = probe.Unclear.String()
	}
	if v.View.Fails() {
		is.Way = v.way.probes()
	}
	if is.View != s.View {
		is.Since = now
	}
	if is.Fails && !s.Fails {
		is.Faults++
	}
	return is
}
