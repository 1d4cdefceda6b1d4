package saru

import (
	"context"
	"slices"
	"time"

	checkdapi "saru/internal/checkd/api"
	"saru/internal/saru/api"
	"saru/internal/saru/host/daemons"
	"saru/internal/saru/settings"
	"saru/membership"
)

// openDaemonMonitors creates the monitors of this director's syncd and checkd.
func (rs *runningShare) openDaemonMonitors() {
	s := rs.startSettings
	c := daemons.Config{Log: rs.log, Events: &rs.events, SetFault: rs.engine.SetFault, MarkerPrefix: s.ControlSocket}
	if s.UsesIPVS {
		c.IPVSAddrs = rs.loadVIPs
		c.HasFullNAT = rs.startSettings.HasFullNAT
	}
	c.Socket, c.IsConfigured = s.SyncdSocket, s.ExpectsDaemon("syncd")
	rs.syncdMonitor = daemons.NewSyncdMonitor(c, s.MaxWaitForSyncd, rs.mode.describeOtherDirectors)
	c.Socket, c.IsConfigured = s.File.Control.CheckdSocket, s.ExpectsDaemon("checkd")
	c.OtherAddrs = rs.listOtherAddrs
	rs.checkdMonitor = daemons.NewCheckdMonitor(c, func() bool { return !rs.syncdMonitor.IsMirrorBroken() })
}

// listOtherAddrs tells checkd which of its services outside this share need attention.
func (rs *runningShare) listOtherAddrs() *checkdapi.OtherAddresses {
	cfg := rs.share.acceptedConfig.Load()
	others := &checkdapi.OtherAddresses{Shared: cfg.ListIPVSAddrs(rs.share.id), WantsUnknown: cfg.JudgesUnmatched()}
	if others.WantsUnknown {
		others.Known = cfg.ListOtherKnownAddrs()
	}
	return others
}

// reloadExpectedDaemons applies control.expect, and forgets the daemons that were only seen and
// are gone.
func (rs *runningShare) reloadExpectedDaemons(s *settings.Share) {
	rs.syncdMonitor.Reload(s.ExpectsDaemon("syncd"))
	rs.checkdMonitor.Reload(s.ExpectsDaemon("checkd"))
}

func (m basicMode) describeOtherDirectors(ctx context.Context) daemons.OtherDirectors {
	others := daemons.OtherDirectors{MayHaveStaleTables: m.checkdMonitor.HasSilentPeers()}
	snap, err := m.engine.Snapshot(ctx)
	if err != nil {
		return others // The share is stopping.
	}
	isIdle := snap.Open.Empty() && snap.Assigned.Empty()
	for _, peer := range snap.Members[1:] {
		if !peer.Heard || peer.Role != "director" || peer.State == "left" || peer.State == "foreign" {
			continue
		}
		others.Count++
		if isIdle && peer.Open > 0 && peer.State == membership.Ready.String() && m.reports.mayHaveSyncd(peer.Name) {
			others.Givers = append(others.Givers, peer.Name)
		}
	}
	return others
}

// mayHaveSyncd is false for a director that is known to do without syncd, or whose release cannot tell.
func (e *reportExchange) mayHaveSyncd(name string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	r, isKnown := e.inbox.Report(time.Now(), name)
	return !isKnown || r != nil && slices.Contains(r.Daemons, "syncd")
}

// describeDaemons returns the state of syncd, checkd and the share's real servers for the status.
func (rs *runningShare) describeDaemons() api.DaemonsStatus {
	return api.DaemonsStatus{
		SyncdState: rs.syncdMonitor.State(), CheckdState: rs.checkdMonitor.State(), Servers: rs.checkdMonitor.CountServers(),
		SyncdRestartKeys: rs.syncdMonitor.RestartKeys(),
	}
}
