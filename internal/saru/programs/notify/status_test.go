package notify

import (
	"context"
	"strings"
	"testing"
	"time"

	"saru/internal/daemon/program"
	"saru/internal/saru/settings"
)

// replaceCalls lets f answer a verb of the resource scripts, as long as it reports true.
func (m *fakeHost) replaceCalls(verb string, f func() (program.Result, error, bool)) {
	m.runCommand = func(c program.Command, ctx context.Context) (program.Result, error) {
		if c.Args[len(c.Args)-1] == verb {
			if r, err, replaced := f(); replaced {
				return r, err
			}
		}
		return m.runFakeProgram(c, ctx)
	}
}

func onlyResource(name string) settings.Notify {
	return settings.Notify{ResourceScripts: [][]string{{name}}}
}

func TestResourceWithUnknownStatusIsStoppedOrStarted(t *testing.T) {
	simulate(t, settings.Notify{}, func(m *fakeHost) {
		m.replaceCalls("status", func() (program.Result, error, bool) {
			return program.Result{ExitStatus: -1}, program.ErrTimeout, true
		})
		m.reload(onlyResource("leftover"))
		m.expect("leftover stop")
		m.expect("leftover start", taken)
	})
}

// Under systemd an init script's status ends with the unit's last lines of log.
func TestResourceStatusIsReadCorrectly(t *testing.T) {
	for _, c := range []struct {
		exit           int
		output         string
		standby, owner string
	}{
		{3, "     Active: inactive (dead)\n\nDec 01 d1 app[812]: Server running at :80", "", "app start"},
		{3, "last seen running", "", "app start"},
		{0, "     Active: active (running)\n\nDec 01 d1 app[812]: cache not found, running without", "app stop", ""},
		{3, "     Active: deactivating (stop-sigterm)", "app stop", "app start"},
		{4, "", "app stop", "app start"},
		{4, "Unit app.service could not be found.", "", "app start"},
		{1, "app is running", "app stop", ""},
		{0, "app is not running", "", "app start"},
		{0, "", "", "app start"},
		{127, "sh: /OK/app: not found", "", "app start"},
	} {
		t.Run(c.output, func(t *testing.T) {
			simulate(t, settings.Notify{}, func(m *fakeHost) {
				m.replaceCalls("status", func() (program.Result, error, bool) {
					return program.Result{ExitStatus: c.exit, Output: []byte(c.output)}, nil, true
				})
				m.reload(onlyResource("app"))
				m.expect(c.standby)
				m.expect(c.owner, taken)
			})
		})
	}
}

// killStops makes each stop time out until a time, while the status says "not running".
func (m *fakeHost) killStops(until time.Time) {
	m.replaceCalls("stop", func() (program.Result, error, bool) {
		m.locked(func() { clear(m.running) })
		return program.Result{ExitStatus: -1}, program.ErrTimeout, time.Now().Before(until)
	})
}

func TestKilledStopIsNeverForgiven(t *testing.T) {
	simulate(t, onlyResource("app"), func(m *fakeHost) {
		m.killStops(time.Now().Add(time.Hour))
		m.expect("app start", taken)
		m.expect("", released)
		time.Sleep(time.Hour - time.Minute)
		if faults := m.Status().Faults; !m.ClaimsResources() || !strings.Contains(strings.Join(faults, ""), "app stop: timed out") {
			m.Errorf("claims: %v, faults: %q", m.ClaimsResources(), faults)
		}
		time.Sleep(3 * time.Minute)
		if m.expect("app stop"); m.ClaimsResources() {
			m.Error("it still claims the resource")
		}
		m.expectFaults()
	})
}

// The killed stop may still be at work, whatever the status says.
func TestResourceIsStartedAfterAKilledStop(t *testing.T) {
	simulate(t, onlyResource("app"), func(m *fakeHost) {
		m.killStops(time.Now().Add(time.Hour))
		m.expect("app start", taken)
		m.expect("", released)
		m.locked(func() { m.running["app"] = true })
		m.expect("app start", taken)
	})
}

func (m *fakeHost) refusePrograms() {
	m.runCommand = func(program.Command, context.Context) (program.Result, error) {
		return program.Result{ExitStatus: -1}, &program.RefusedError{Path: "/app", Who: "user 1000"}
	}
}

func TestRefusedResourceIsClaimedAfterARestartOnlyIfItMayRun(t *testing.T) {
	for _, c := range []struct {
		name   string
		before func(m *fakeHost)
		mayRun bool
	}{
		{"never started", func(*fakeHost) {}, false},
		{"started", func(m *fakeHost) { m.expect("app start", taken) }, true},
		{"stopped", func(m *fakeHost) { m.expect("app start", taken); m.expect("app stop", released) }, false},
		{"start refused", func(m *fakeHost) { m.refusePrograms(); m.expect("", taken) }, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			runDir := t.TempDir()
			simulateIn(t, runDir, onlyResource("app"), func(m *fakeHost) {
				c.before(m)
				m.refusePrograms()
				close(m.stopping)
			})
			simulateIn(t, runDir, settings.Notify{}, func(m *fakeHost) {
				m.refusePrograms()
				m.reload(onlyResource("app"))
				time.Sleep(time.Hour)
				if m.ClaimsResources() != c.mayRun {
					m.Errorf("claims the resource: %t", m.ClaimsResources())
				}
				close(m.stopping)
			})
		})
	}
}
