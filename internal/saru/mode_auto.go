package saru

import (
	"saru/internal/saru/api"
	"saru/internal/saru/lanwatch"
	"saru/internal/task"
	"saru/partition/lan"
)

// autoMode implements mode auto. It is mode forward, but announces the shared MAC for as
// long as a trial shows that the LAN floods.
type autoMode struct {
	*forwardMode
	trial *lanwatch.FloodTrial
}

func (m *autoMode) open() (modeHooks, error) {
	hooks, err := m.forwardMode.open()
	hooks.configureLAN = func(c *lan.Config) {
		c.Flooded, c.Floods = m.share.settings.SharedMAC, func() bool { return m.trial.Floods() }
	}
	return hooks, err
}

// tasks also creates the trial, which needs the engine and the prober.
func (m *autoMode) tasks() []task.Task {
	rs := m.share
	m.trial = &lanwatch.FloodTrial{
		Log: rs.log, Events: &rs.events, Settings: rs.settings, Engine: rs.engine, ClientsFail: rs.prober.HasFailingDirector, Changed: rs.announceSoon,
	}
	return append(m.forwardMode.tasks(), task.Func{Name: "flooding trial", Do: m.trial.Run})
}

func (m *autoMode) addStatus(st *api.Status) {
	m.forwardMode.addStatus(st)
	st.Share.Using, st.Share.UsingWhy = m.trial.Result()
}
