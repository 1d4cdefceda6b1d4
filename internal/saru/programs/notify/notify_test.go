package notify

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/program"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

var (
	taken    = eventlog.Event{Kind: "opened", Buckets: "0-255", BucketCount: 256}
	released = eventlog.Event{Kind: "closed", Buckets: "0-255", BucketCount: 256}
	lost     = eventlog.Event{Kind: "closed", Buckets: "0-255", BucketCount: 256, IsTrouble: true, Reason: "no lease"}
	redivide = eventlog.Event{Kind: eventlog.KindDivisionChange, Text: "another way"}
)

func state(node, was, is string) eventlog.Event {
	return eventlog.Event{Kind: "state", Node: node, OldValue: was, NewValue: is}
}

func TestLogEventsMapToNotifyEventsAndVRRPRoles(t *testing.T) {
	tr := statusTracker{node: "d1"}
	for i, step := range []struct {
		eventlog.Event
		event, reason string
		role          vrrpRole
	}{
		{eventlog.Event{Kind: "master", Node: "d1"}, "master", "", roleBackup},
		{eventlog.Event{Kind: "master"}, "", "", roleBackup},
		{eventlog.Event{Kind: "master", Node: "d1"}, "", "", roleBackup},
		{eventlog.Event{Kind: "moved", ToNode: "d1", Reason: "d2 drains"}, "", "", roleBackup},
		{eventlog.Event{Kind: "opened", Buckets: "10-255", BucketCount: 246}, "taken", "d2 drains", roleBackup},
		{eventlog.Event{Kind: "opened", Buckets: "0-9", BucketCount: 10}, "", "", roleMaster},
		{state("d2", "ready", "unreachable"), "member_down", "", roleMaster},
		{state("d2", "unreachable", "degraded"), "member_up", "", roleMaster},
		{state("d1", "ready", "degraded"), "degraded", "", roleMaster},
		{lost, "lost", "no lease", roleFault},
		{state("d1", "degraded", "fenced"), "", "", roleFault},
		{state("d1", "fenced", "joining"), "", "", roleFault},
		{state("d1", "joining", "ready"), "recovered", "", roleBackup},
		{taken, "taken", "", roleMaster},
		{redivide, "", "another way", roleMaster},
		{lost, "released", "another way", roleBackup},
		{taken, "taken", "", roleMaster},
		{eventlog.Event{Kind: "closed", Buckets: "0", BucketCount: 1}, "", "", roleBackup},
	} {
		if c := tr.applyEvent(&step.Event); c.eventName != step.event || c.reason != step.reason || c.role() != step.role {
			t.Errorf("step %d: %+v as %s, want %q because %q as %s", i, c, c.role(), step.event, step.reason, step.role)
		}
	}
	if c := tr.changeAtExit(); c.eventName != "lost" || c.role() != roleStop {
		t.Errorf("an end with open buckets: %+v", c)
	}
}

// A fakeHost stands in for the programs and the gossip, in virtual time. The tests of test/suites/saru/programs
// run real programs.
type fakeHost struct {
	*testing.T
	*Notifier
	stop func()

	lock    sync.Mutex
	calls   []string
	running map[string]bool
	// fails is the command line that fails.
	fails     string
	others    []string
	silent    []string
	broken    string
	announced bool
	faults    fault.Table
	claimed   bool
	stopping  chan struct{}
	// finalAt is when RoleDelay ends.
	finalAt time.Time
}

func (m *fakeHost) locked(f func()) {
	m.lock.Lock()
	defer m.lock.Unlock()
	f()
}

func (m *fakeHost) Stopping() <-chan struct{} { return m.stopping }

func (m *fakeHost) SetResourceClaim(on bool) { m.locked(func() { m.claimed = on }) }

func (m *fakeHost) SetResourcesRunning(running bool) { m.locked(func() { m.announced = running }) }

func (m *fakeHost) FindResourceClaimants(context.Context) (others, silent []string) {
	if !m.ClaimsResources() || !m.claimed {
		m.Error("it asks before it claims, so two directors could miss each other")
	}
	m.locked(func() { others, silent = m.others, m.silent })
	return others, silent
}

func (m *fakeHost) SetFault(f fault.Fault) {
	m.locked(func() {
		if m.faults.Set(time.Now(), f); f.Harm == fault.HarmLasting {
			m.broken = f.Message
		}
	})
}

func (m *fakeHost) reload(n settings.Notify) {
	n.Timeout = 2 * time.Second
	m.Reload(&settings.Share{Weight: 80, Notify: n})
}

func (m *fakeHost) runFakeProgram(c program.Command, _ context.Context) (program.Result, error) {
	args := c.Args
	if args[0] == "hang" {
		time.Sleep(c.Timeout)
		return program.Result{ExitStatus: -1}, program.ErrTimeout
	}
	m.lock.Lock()
	defer m.lock.Unlock()
	line, verb := strings.Join(args, " "), args[len(args)-1]
	if verb == "status" {
		return program.Result{Output: []byte(map[bool]string{true: "is running", false: "is NOT running"}[m.running[args[0]]])}, nil
	}
	if m.calls = append(m.calls, line); line == m.fails {
		return program.Result{ExitStatus: 1, Output: []byte("busy\n")}, nil
	}
	if m.running[args[0]] = verb == "start"; verb == "start" && !m.announced {
		m.Errorf("%s before the others know", line)
	}
	return program.Result{}, nil
}

// expect adds the events, waits for longer than minRetryDelay, and compares the programs that
// were called.
func (m *fakeHost) expect(calls string, events ...eventlog.Event) {
	m.Helper()
	for _, e := range events {
		m.events.Add(e)
	}
	time.Sleep(minRetryDelay * 8 / 5)
	m.locked(func() {
		if got := strings.Join(m.calls, ", "); got != calls {
			m.Errorf("ran %q, want %q", got, calls)
		}
		m.calls = nil
	})
}

func (m *fakeHost) expectFaults(want ...string) {
	m.Helper()
	if got := m.Status().Faults; !slices.Equal(got, want) {
		m.Errorf("faults %q, want %q", got, want)
	}
	var inTable []string
	m.locked(func() {
		for _, f := range m.faults.All() {
			if f.Source == fault.SourceNotifyPrograms && f.Impact != "" {
				inTable = append(inTable, f.Message)
			}
		}
	})
	if !slices.Equal(inTable, want) {
		m.Errorf("the table has %q, want %q", inTable, want)
	}
}

// simulate runs test beside a Notifier. The resource "leftover" runs from the start.
func simulate(t *testing.T, n settings.Notify, test func(m *fakeHost)) {
	simulateIn(t, t.TempDir(), n, test)
}

// simulateIn is simulate with a folder that stands for /run/saru.
func simulateIn(t *testing.T, runDir string, n settings.Notify, test func(m *fakeHost)) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeHost{T: t, running: map[string]bool{"leftover": true}, stopping: make(chan struct{})}
		n.Timeout = time.Second
		share := &settings.Share{NodeName: "d1", Weight: 90, Notify: n, ControlSocket: runDir + "/saru.sock"}
		m.Notifier = New(slog.New(slog.DiscardHandler), &eventlog.Log{}, share, m, newPlainDirector(share))
		m.runCommand = m.runFakeProgram
		m.director.RoleDelay = func() (d time.Duration) {
			m.locked(func() { d = time.Until(m.finalAt) })
			return d
		}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { m.Notifier.Run(ctx) })
		m.stop = func() { cancel(); wg.Wait() }
		defer m.stop()
		synctest.Wait()
		test(m)
	})
}

var diskAndServer = settings.Notify{ResourceScripts: [][]string{{"disk", "/mnt"}, {"server"}}}

func TestResourcesStartOnlyAfterPreviousOwnerStopsThem(t *testing.T) {
	simulate(t, diskAndServer, func(m *fakeHost) {
		m.locked(func() { m.others = []string{"d2"} })
		m.expect("", taken)
		m.expectFaults("notify.resources: waiting for d2 to stop them; see 'saru status d2'")
		m.expect("", released)
		m.expect("", taken)
		m.locked(func() { m.others = nil })
		m.expect("disk /mnt start, server start")
		m.expectFaults()
		m.stop()
		m.expect("server stop, disk /mnt stop")
	})
}

func TestLongTimeoutDoesNotHideTheWaitForResources(t *testing.T) {
	simulate(t, settings.Notify{}, func(m *fakeHost) {
		m.locked(func() { m.silent = []string{"d2"} })
		m.Reload(&settings.Share{Notify: settings.Notify{ResourceScripts: diskAndServer.ResourceScripts, Timeout: 10 * time.Minute}})
		m.expect("", taken)
		m.expectFaults()
		time.Sleep(30 * time.Second)
		m.expect("")
		m.expectFaults("notify.resources: waiting for d2 to stop them; see 'saru status d2'")
	})
}

func TestFailedResourcesAreRetried(t *testing.T) {
	simulate(t, diskAndServer, func(m *fakeHost) {
		m.locked(func() { m.fails = "disk /mnt start" })
		m.expect("disk /mnt start, disk /mnt start", taken)
		m.expectFaults("notify.resources: disk start: exit status 1: busy")
		m.locked(func() { m.fails = "server stop" })
		m.expect("disk /mnt start, server start")
		if m.expect("server stop, server stop", lost); !m.announced {
			m.Error("the others may start a resource that still runs here")
		}
		m.locked(func() { m.running["server"] = false })
		if m.expect("server stop, disk /mnt stop"); m.announced {
			m.Error("the others still wait")
		}
		m.expectFaults()
	})
}

func TestResourcesWaitOneTimeoutForUnresponsiveDirector(t *testing.T) {
	simulate(t, settings.Notify{}, func(m *fakeHost) {
		m.locked(func() { m.silent = []string{"d2"} })
		m.reload(diskAndServer)
		m.expect("", taken)
		m.expect("disk /mnt start, server start")
	})
}

// A leftover resource that cannot be stopped here does not entitle this director to start the
// other resources.
func TestLeftoverResourceDoesNotAllowStartingOthers(t *testing.T) {
	simulate(t, settings.Notify{}, func(m *fakeHost) {
		m.locked(func() { m.fails, m.others = "leftover stop", []string{"d2"} })
		m.reload(settings.Notify{ResourceScripts: [][]string{{"leftover"}, {"server"}}})
		m.expect("leftover stop, leftover stop")
		m.expect("", taken)
		m.locked(func() { m.others = nil })
		m.expect("server start")
	})
}

func TestFailedResourceStartDegradesOnlyInSingleMode(t *testing.T) {
	for _, mode := range []settings.Mode{settings.ModeSingle, settings.ModeFlood} {
		single := mode == settings.ModeSingle
		simulate(t, diskAndServer, func(m *fakeHost) {
			m.locked(func() { m.startSettings.Mode, m.fails = mode, "disk /mnt start" })
			m.expect("disk /mnt start, disk /mnt start", taken)
			if m.expect("disk /mnt stop", released); (m.broken != "") != single {
				m.Errorf("single %v: broken %q", single, m.broken)
			}
			m.locked(func() { m.fails = "" })
			if m.expect("disk /mnt start, server start", taken); m.broken != "" {
				m.Errorf("still broken: %s", m.broken)
			}
		})
	}
}

func TestReloadStartsNewResourcesOnlyAfterOldOnesStop(t *testing.T) {
	simulate(t, diskAndServer, func(m *fakeHost) {
		m.expect("disk /mnt start, server start", taken)
		m.locked(func() { m.fails = "server stop" })
		m.reload(settings.Notify{ResourceScripts: [][]string{{"disk", "/srv"}}})
		m.expect("server stop, server stop")
		m.locked(func() { m.fails = "" })
		m.expect("server stop, disk /mnt stop, disk /srv start")
	})
}

func TestReloadReplacesScripts(t *testing.T) {
	simulate(t, settings.Notify{ProgramByKey: map[string][]string{"master": {"m"}}}, func(m *fakeHost) {
		m.locked(func() { m.fails = "m" })
		m.expect("m", taken)
		m.reload(settings.Notify{ProgramByKey: map[string][]string{"keepalived": {"k"}}, VRRPInstanceName: "web"})
		m.expectFaults()
		m.expect("k INSTANCE web BACKUP 80", released)
	})
}

func TestResourcesOfACrashedRunAreStopped(t *testing.T) {
	simulate(t, settings.Notify{ResourceScripts: [][]string{{"leftover"}, {"server"}}}, func(m *fakeHost) { m.expect("leftover stop") })
}

func TestResourcesKeepRunningDuringDivisionChange(t *testing.T) {
	simulate(t, diskAndServer, func(m *fakeHost) {
		m.expect("disk /mnt start, server start", taken)
		m.expect("", redivide, lost)
		m.expect("", taken)
		m.expect("", redivide, lost)
		time.Sleep(reopenGracePeriod)
		m.expect("server stop, disk /mnt stop")
	})
}

func TestKeepalivedScriptsAreCalledForEachRole(t *testing.T) {
	programs := map[string][]string{"keepalived": {"k", "-v"}, "master": {"m"}, "backup": {"b"}, "fault": {"f"}, "stop": {"s"}}
	simulate(t, settings.Notify{ProgramByKey: programs, VRRPInstanceName: "web"}, func(m *fakeHost) {
		m.expect("b, k -v INSTANCE web BACKUP 90")
		m.expect("m, k -v INSTANCE web MASTER 90", taken)
		m.expect("f, k -v INSTANCE web FAULT 90", state("d1", "ready", "fenced"), lost)
		m.stop()
		m.expect("s, k -v INSTANCE web STOP 90")
	})
	simulate(t, settings.Notify{ProgramByKey: programs, VRRPInstanceName: "all", IsVRRPSyncGroup: true}, func(m *fakeHost) { m.expect("b, k -v GROUP all BACKUP 0") })
}

func TestRoleThatIsUndoneInTimeRunsNoScript(t *testing.T) {
	simulate(t, settings.Notify{ProgramByKey: map[string][]string{"master": {"m"}, "backup": {"b"}}}, func(m *fakeHost) {
		delay := func() { m.finalAt = time.Now().Add(2 * minRetryDelay) }
		m.expect("b")
		m.locked(delay)
		m.expect("", taken)
		m.expect("", released)
		m.locked(delay)
		m.expect("", taken)
		m.expect("m")
	})
}

func TestHangingProgramsCannotPileUpOrDelayExit(t *testing.T) {
	simulate(t, settings.Notify{ProgramByKey: map[string][]string{"run": {"hang"}, "keepalived": {"hang"}}}, func(m *fakeHost) {
		start := time.Now()
		for range 500 {
			m.events.Add(taken)
			m.events.Add(lost)
			synctest.Wait()
		}
		if got := m.Status().RunCountByOutcome[outcomeDropped]; got != 1000-1-maxQueuedChanges {
			m.Errorf("%d changes were dropped", got)
		}
		if m.stop(); time.Since(start) > 2*m.startSettings.Notify.Timeout {
			m.Errorf("the stop took %v", time.Since(start))
		}
	})
}

// newPlainDirector returns a director without trackers, whose roles count at once.
func newPlainDirector(s *settings.Share) Director {
	return Director{
		CurrentSettings: func() *settings.Share { return s },
		AwaitTrackers:   func() bool { return false },
		SumWeights:      func() int { return 0 },
		RoleDelay:       func() time.Duration { return 0 },
		KeepsOldRole:    func() bool { return false },
	}
}
