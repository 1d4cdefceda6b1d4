package lanmode

import (
	"net/netip"

	"saru/internal/base/task"
	"saru/internal/saru/api"
	"saru/internal/saru/fitness/lanwatch"
	"saru/partition/lan"
)

// autoMode implements share.mode = "auto". It works like mode forward, but announces the
// shared MAC for as long as the switches are seen to flood frames to all directors.
type autoMode struct {
	*forwardMode
	floodDetector *lanwatch.FloodDetector
}

func (m *autoMode) open() (deliveryHooks, error) {
	hooks, err := m.forwardMode.open()
	hooks.configureLAN = func(c *lan.Config) {
		c.Flooded, c.Floods = m.common.Settings.Start.SharedMAC, func() bool { return m.floodDetector.IsLANFlooding() }
		c.NeedsOwnMAC = func(host [6]byte, vip netip.Addr, isToFlooded bool) bool {
			return m.floodDetector.NeedsOwnMAC(host, vip, isToFlooded)
		}
	}
	return hooks, err
}

// tasks also creates the flood detector. That cannot happen in open, because the detector
// needs the engine and the prober, which are opened later.
func (m *autoMode) tasks() []task.Task {
	common := m.common
	m.floodDetector = &lanwatch.FloodDetector{
		Log: common.Log, Events: common.Events, Settings: common.Settings.Start, Engine: common.Engine, AreProbesFailing: common.Prober.FailsOnlyThroughRouter, OnResultChanged: common.requestVIPAnnouncement,
		HasTranslatingBridge: common.underlay.HasTranslatingBridge, ARP: common.linkChecker, VIPs: common.Settings.VIPs, ListSubnets: common.clientLANs[0].Addrs,
	}
	isForwarding := func() bool { return !m.floodDetector.IsLANFlooding() }
	return append(m.forwardingTasks(isForwarding), task.Func{Name: "flooding trial", Do: m.floodDetector.Run})
}

func (m *autoMode) addStatus(st *api.Status) {
	m.forwardMode.addStatus(st)
	st.Share.ModeInUse, st.Share.NoFloodingReason = m.floodDetector.ModeInUse()
}
