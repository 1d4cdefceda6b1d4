package changes

import (
	"testing"
	"time"

	"saru/internal/eventlog"
)

// A script builds the logs of a cluster.
type script []Event

// log adds e to the logs of the directors.
func (s *script) log(second int, e eventlog.Event, directors ...string) {
	e.Time = time.Unix(int64(second), 0)
	for _, d := range directors {
		*s = append(*s, Event{Director: d, Event: e})
	}
}

func stateEvent(node, was, is, why string) eventlog.Event {
	return eventlog.Event{Kind: "state", Node: node, OldValue: was, NewValue: is, Reason: why}
}

func moveEvent(from, to string, count int, why string) eventlog.Event {
	return eventlog.Event{Kind: "moved", FromNode: from, ToNode: to, BucketCount: count, Reason: why}
}

func TestFaultOfAllDirectorsIsOneLineAndSoIsItsEnd(t *testing.T) {
	problem := func(was, is string, nodes ...string) eventlog.Event {
		return eventlog.Event{Kind: eventlog.KindProblem, Fault: "real_servers", OldValue: was, NewValue: is, Effect: "fewer carry the load", Nodes: nodes}
	}
	var s script
	s.log(0, eventlog.Event{Kind: "clients", Fault: "real_servers", Text: "r1 is down; see why"}, "d1", "d2")
	s.log(0, problem("", "r1 is down", "d1"), "d1")
	s.log(1, problem("", "r1 is down", "d1", "d2"), "d2")
	s.log(4, problem("", "r1 is down", "d2"), "d1")
	s.log(8, problem("r1 is down", "r1 and r2 are down", "d1", "d2"), "d1", "d2")
	s.log(12, problem("r1 and r2 are down", "", "d1", "d2"), "d1", "d2")
	checkTexts(t, Summarize(s, oneShare), `
! d1 and d2: r1 is down; fewer carry the load
! d1 and d2: r1 and r2 are down (before: r1 is down); fewer carry the load
resolved on d1 and d2: r1 and r2 are down`)
}

func TestFaultThatMovesClientsIsTheReasonInEveryLog(t *testing.T) {
	problem := func(was, is string) eventlog.Event {
		return eventlog.Event{Kind: eventlog.KindProblem, Fault: "stale_table", OldValue: was, NewValue: is, IsDegrading: true, Nodes: []string{"d2"}}
	}
	var s script
	s.log(0, stateEvent("d2", "ready", "degraded", "says that it is degraded"), "d1")
	s.log(0, stateEvent("d2", "ready", "degraded", "checkd does not answer; start it"), "d2")
	s.log(0, moveEvent("d2", "d1", 128, "d2 is degraded"), "d1", "d2")
	s.log(2, problem("", "checkd does not answer"), "d1", "d2")
	s.log(60, problem("checkd does not answer", ""), "d1", "d2")
	s.log(70, stateEvent("d2", "degraded", "ready", ""), "d1", "d2")
	s.log(70, moveEvent("d1", "d2", 128, "d2 takes part"), "d1", "d2")
	const want = "\n! d2 degraded (checkd does not answer); its 50 % went to d1\nd2 recovered; it got 50 % from d1"
	checkTexts(t, Summarize(s, oneShare), want)
	checkTexts(t, Summarize(onlyLogsOf("d1", s), oneShare), want)
}
