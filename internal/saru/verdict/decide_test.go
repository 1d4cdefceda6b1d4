package verdict

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"saru/internal/saru/fault"
)

// healthyShare returns the share of three directors that divide the clients, as d1 sees it.
func healthyShare() *Share {
	s := &Share{ID: 1, HasAddresses: true, UsesIPVS: true, TotalBuckets: 256}
	for i, open := range []int{86, 85, 85} {
		s.Members = append(s.Members, Member{
			Name: fmt.Sprint("d", i+1), Addr: fmt.Sprint("10.9.0.", i+2), State: stateReady, OpenBuckets: open, Probes: ProbeResult{IsAnswered: true},
			Report: &Report{State: stateReady, Daemons: []string{"syncd"}, Settings: []Setting{NewSetting("share.mode", "flood")}},
		})
	}
	return s
}

// handOver gives the clients of member i to the first other member that serves.
func handOver(s *Share, i int) {
	for j := range s.Members {
		if j != i && s.Members[j].OpenBuckets > 0 {
			s.Members[j].OpenBuckets += s.Members[i].OpenBuckets
			s.Members[i].OpenBuckets = 0
		}
	}
}

// setState puts member i into a state, in its heartbeats and in its report.
func setState(s *Share, i int, state string) {
	s.Members[i].State, s.Members[i].Report.State = state, state
}

// lose makes member i unreachable, and has all others report that.
func lose(s *Share, i int) {
	m := &s.Members[i]
	m.State, m.OpenBuckets = stateUnreachable, 0
	for j := range s.Members {
		r := s.Members[j].Report
		r.Missing = append(r.Missing, MissingNode{Name: m.Name, Addr: m.Addr, State: NodeUnreachable})
	}
}

var (
	deadServer = fault.Fault{Source: fault.SourceCheckd, Impact: "fewer servers are left", Message: "10.9.0.21 is down"}
	emptyTable = fault.Fault{Source: fault.SourceIPVS, Harm: fault.HarmLasting, FailsClients: true, Message: "IPVS has no service", Remedy: "start checkd"}
)

func TestVerdictNamesEffectCauseAndRemedy(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(*Share)
		level    Level
		problems int
		// line is the beginning of the line of 'saru health'.
		line string
	}{
		"a closed port is silent on one": {
			func(s *Share) {
				s.Members[1].Probes = ProbeResult{IsUnanswered: true, IsAtFault: true, IsPortClosed: true}
			},
			Degraded, 1, "3 of 3 directors serve; clients may get nothing through d2",
		},
		"all is well":                      {func(*Share) {}, Healthy, 0, "3 of 3 directors serve; probes are accepted through each"},
		"a director of an earlier release": {func(s *Share) { s.Members[1].Report = nil }, Healthy, 0, "3 of 3 directors serve"},
		"a report is unknown": {
			func(s *Share) { s.Members[1].Report, s.Members[1].IsReportUnknown = nil, true },
			Degraded, 1, "3 of 3 directors serve; probes are accepted through each; faults may go unnoticed (d2: its report has not arrived)",
		},
		"a director died, and its clients have moved": {
			func(s *Share) { handOver(s, 2); lose(s, 2) },
			Degraded, 1, "2 of 3 directors serve; probes are accepted through each; redundancy is reduced (d3 is unreachable): look at the machine",
		},
		"a director died, and its clients have not moved": {
			func(s *Share) { lose(s, 2) }, Degraded, 2, "2 of 3 directors serve; probes are accepted through each; it is not known whether all clients are served",
		},
		"all are heard, and some clients have no director": {
			func(s *Share) { s.Members[2].OpenBuckets = 0 }, NotServed, 1, "33 % of the clients get nothing (no director has taken them over); 2 of 3 directors serve",
		},
		"only a lossy standby probes the owner": {func(s *Share) {
			handOver(s, 1)
			handOver(s, 2)
			s.Members[0].Probes = ProbeResult{IsUnanswered: true, CrossPoorLinks: true}
		}, Degraded, 1, "1 of 3 directors serve; clients may get nothing"},
		"a planned move": {func(s *Share) { s.Members[0].OpenBuckets, s.IsMoving = 80, true }, Degraded, 1, "3 of 3 directors serve"},
		"only another director lists a mistyped address": {
			func(s *Share) {
				s.Members[1].Report.Missing = []MissingNode{{Addr: "10.9.0.33", State: NodeNeverHeard}}
			},
			Degraded, 1, "3 of 4 directors serve; probes are accepted through each; redundancy is reduced (10.9.0.33 is in cluster.join and was never heard)",
		},
		"one director knows the name of a node that another never heard": {func(s *Share) {
			handOver(s, 2)
			lose(s, 2)
			s.Members[0].Report.Missing = []MissingNode{{Addr: "10.9.0.4", State: NodeNeverHeard}}
			s.Members = s.Members[:2]
		}, Degraded, 1, "2 of 3 directors serve; probes are accepted through each; redundancy is reduced (d3 is unreachable)"},
		"a report still misses a director that is back": {
			func(s *Share) { s.Members[1].Report.Missing = []MissingNode{{Name: "d3", State: NodeStopped}} }, Healthy, 0, "3 of 3",
		},
		"all report one dead server": {func(s *Share) {
			for _, m := range s.Members {
				m.Report.AddFaults([]fault.Fault{deadServer})
			}
		}, Degraded, 1, "3 of 3 directors serve; probes are accepted through each; fewer servers are left (d1, d2, d3: 10.9.0.21 is down)"},
		"a director with clients fails them": {
			func(s *Share) { s.Members[1].Report.AddFaults([]fault.Fault{emptyTable}) },
			NotServed, 1, "some clients get nothing (d2: IPVS has no service): start checkd; 3 of 3 directors serve",
		},
		"that director has given its clients away": {func(s *Share) {
			handOver(s, 1)
			setState(s, 1, stateDegraded)
			s.Members[1].Report.AddFaults([]fault.Fault{emptyTable})
		}, Degraded, 1, "2 of 3 directors serve; probes are accepted through each; redundancy is reduced (d2: IPVS has no service)"},
		"its fault is over": {func(s *Share) {
			handOver(s, 1)
			setState(s, 1, stateDegraded)
			s.Members[1].Report.StateReason = "degraded"
		}, Degraded, 1, "2 of 3 directors serve; probes are accepted through each; redundancy is reduced (d2 is recovering"},
		"a fault that concerns nobody": {
			func(s *Share) {
				s.Members[1].Report.AddFaults([]fault.Fault{{Source: fault.SourceKernelState, Message: "no multicast", IsHiddenFromStatus: true}})
			},
			Healthy, 0, "3 of 3",
		},
		"drained": {
			func(s *Share) { handOver(s, 1); setState(s, 1, stateDraining) },
			Degraded, 1, "2 of 3 directors serve; probes are accepted through each; redundancy is reduced (d2 is drained): run 'saru undrain d2'",
		},
		"probes fail through all": {func(s *Share) {
			for i := range s.Members {
				s.Members[i].Probes = ProbeResult{IsUnanswered: true, Failure: "connections are refused"}
			}
		}, NotServed, 1, "clients get nothing (d1, d2, d3: connections are refused): look at the real servers; 3 of 3 directors serve"},
		"two directors accept the same clients": {
			func(s *Share) { s.OverlappingBuckets, s.OverlappingDirectors = 128, []string{"d1", "d2"} },
			NotServed, 1, "50 % of the clients reach more than one director (d1, d2: ",
		},
		"files differ": {
			func(s *Share) { s.Members[1].Report.Settings = []Setting{NewModeSetting("forward")} },
			Degraded, 1, "3 of 3 directors serve; probes are accepted through each; the directors do not act alike (share.mode differs: flood on d1, d3; forward on d2)",
		},
		"one director has no syncd": {
			func(s *Share) { s.Members[2].Report.Daemons = nil },
			Degraded, 1, "3 of 3 directors serve; probes are accepted through each; redundancy is reduced (d3: no syncd runs",
		},
		"mode single": {
			func(s *Share) { s.HasSingleOwner = true; handOver(s, 1); handOver(s, 2) }, Healthy, 0, "d1 has share 1; standby: d2, d3; probes are accepted",
		},
	} {
		s := healthyShare()
		c.change(s)
		v := Decide(s)
		if v.Level != c.level || len(v.Problems) != c.problems || !strings.HasPrefix(v.Reason(), c.line) {
			t.Errorf("%s: %v with %d problems, want %v with %d\n got %s\nwant %s", name, v.Level, len(v.Problems), c.level, c.problems, v.Reason(), c.line)
		}
	}
}

func TestProblemsOfEveryShareCount(t *testing.T) {
	first, second := healthyShare(), healthyShare()
	for _, s := range []*Share{first, second} {
		handOver(s, 2)
		lose(s, 2)
	}
	combine := func() *Verdict { return Combine([]ShareVerdict{{1, Decide(first)}, {2, Decide(second)}}) }
	if v := combine(); v.Level != Degraded || len(v.Problems) != 1 || v.Problems[0].Share != 0 || len(v.Missing) != 1 {
		t.Errorf("a director that both shares miss is not one problem: %s", v.Reason())
	}
	second.Members[1].Report.AddFaults([]fault.Fault{emptyTable})
	if got, want := combine().Headline(), "not served: share 2: some clients get nothing; 2 of 3 directors serve"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Any fault makes the cluster unhealthy, and only one that fails clients makes it not served.
// All directors that run come to the same verdict, word for word.
func TestAllDirectorsAgreeOnRandomFaults(t *testing.T) {
	for seed := range uint64(2000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s, faults := healthyShare(), 0
		failsClients := map[int]bool{}
		for i := range s.Members {
			switch faults++; rng.IntN(12) {
			case 0:
				if i > 0 {
					handOver(s, i)
					lose(s, i)
					break
				}
				fallthrough
			case 1:
				s.Members[i].Report.AddFaults([]fault.Fault{deadServer})
			case 2:
				handOver(s, i)
				setState(s, i, stateDraining)
			case 3:
				handOver(s, i)
				fallthrough
			case 4:
				s.Members[i].Report.AddFaults([]fault.Fault{emptyTable})
				failsClients[i] = true
			case 5:
				s.Members[i].Report.Settings = []Setting{NewOpaqueSetting("share.mode", fmt.Sprint(i))}
			default:
				faults--
			}
		}
		want := min(Level(faults), Degraded)
		for i, m := range s.Members {
			if failsClients[i] && m.OpenBuckets > 0 {
				want = NotServed
			}
		}
		isAnyReady := slices.ContainsFunc(s.Members, func(m Member) bool { return m.State == stateReady })
		isFailingOver := isAnyReady && len(s.listMissingNodes()) > 0
		if open, total := s.countBuckets(); open < total && !isFailingOver {
			want = NotServed
		}
		v := Decide(s)
		if v.Level != want {
			t.Fatalf("seed %d: %s; want %v", seed, v.Reason(), want)
		}
		for i, m := range s.Members {
			other := *s
			other.Members = slices.Concat(s.Members[i:], s.Members[:i])
			if got := Decide(&other); !m.isMissing() && !reflect.DeepEqual(got, v) {
				t.Fatalf("seed %d: d1 says %s\n%s says %s", seed, v.Reason(), m.Name, got.Reason())
			}
		}
	}
}
