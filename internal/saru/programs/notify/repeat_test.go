package notify

import (
	"context"
	"slices"
	"testing"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/program"
	"saru/internal/saru/settings"
	"saru/membership"
)

// recordMasterRuns returns a function that waits, and compares the seconds since the start at
// which notify.master ran meanwhile.
func (m *fakeHost) recordMasterRuns() func(wait time.Duration, want ...int) {
	var seconds []int
	start := time.Now()
	m.runCommand = func(c program.Command, ctx context.Context) (program.Result, error) {
		if c.Args[0] == "up" {
			m.locked(func() { seconds = append(seconds, int(time.Since(start).Seconds())) })
		}
		return m.runFakeProgram(c, ctx)
	}
	return func(wait time.Duration, want ...int) {
		m.Helper()
		time.Sleep(wait)
		m.locked(func() {
			if !slices.Equal(seconds, want) {
				m.Errorf("notify.master ran at %v s, want %v", seconds, want)
			}
			seconds = nil
		})
	}
}

// simulate sets notify.timeout to a second.
func TestElectedDirectorClaimsTheFloatingAddressAgain(t *testing.T) {
	simulate(t, settings.Notify{ProgramByKey: roleScripts(), Repeat: time.Minute}, func(m *fakeHost) {
		expect := m.recordMasterRuns()
		m.events.Add(taken)
		// The second run follows whatever call the former owner had begun.
		expect(130*time.Second, 0, 1, 61, 121)

		m.events.Add(state("d2", "unreachable", "ready"))
		expect(70*time.Second, 130, 131, 191)

		m.events.Add(released)
		m.events.Add(state("d2", "unreachable", "ready"))
		expect(time.Hour)
	})
}

func TestFailedClaimIsRetriedAtGrowingIntervals(t *testing.T) {
	simulate(t, settings.Notify{ProgramByKey: roleScripts(), Repeat: 10 * time.Second}, func(m *fakeHost) {
		expect := m.recordMasterRuns()
		m.fails = "up"
		m.events.Add(taken)
		expect(30*time.Second, 0, 1, 3, 7, 15, 25)
		m.expectFaults("notify.master: up: exit status 1: busy")
		m.locked(func() { m.fails = "" })
		expect(20*time.Second, 35, 45)
		m.expectFaults()
	})
}

func TestMasterScriptRunsOnceWithoutRepeat(t *testing.T) {
	simulate(t, settings.Notify{ProgramByKey: roleScripts()}, func(m *fakeHost) {
		expect := m.recordMasterRuns()
		m.events.Add(taken)
		expect(100*time.Second, 0)
		m.events.Add(state("d2", "unreachable", "ready"))
		expect(100 * time.Second)

		m.reload(settings.Notify{ProgramByKey: roleScripts(), Repeat: time.Minute})
		expect(70*time.Second, 200, 202, 262)
		m.reload(settings.Notify{ProgramByKey: roleScripts()})
		expect(time.Hour)
	})
}

func TestRepeatedScriptDoesNotExcuseAMissingServer(t *testing.T) {
	simulate(t, settings.Notify{ProgramByKey: roleScripts(), Repeat: time.Second, DetachAfter: time.Second}, func(m *fakeHost) {
		m.runCommand = func(c program.Command, _ context.Context) (program.Result, error) {
			if isRepeated := slices.Contains(c.Env, "SARU_EVENT=repeat"); m.IsStarting() == isRepeated {
				m.Errorf("IsStarting is %v during %v", isRepeated, c.Env[0])
			}
			return program.Result{}, nil
		}
		m.events.Add(taken)
		time.Sleep(3 * time.Second)
	})
}

func TestWinnerOfAConflictRunsMasterScriptOnceMore(t *testing.T) {
	conflict := eventlog.Event{Kind: membership.Conflicted.String(), Node: "d2", Buckets: "0-255"}
	simulate(t, settings.Notify{ProgramByKey: roleScripts()}, func(m *fakeHost) {
		expect := m.recordMasterRuns()
		m.events.Add(taken)
		expect(100*time.Second, 0)
		m.events.Add(conflict)
		expect(100*time.Second, 101)

		// The loser closes a moment later, and its call could be the last one.
		m.events.Add(conflict)
		expect(100 * time.Millisecond)
		m.events.Add(released)
		expect(time.Hour)
	})
}
