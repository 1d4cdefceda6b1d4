package saru

import (
	"context"
	"slices"

	"saru/internal/saru/local"
	"saru/internal/saru/settings"
)

// openDaemonMonitors creates the monitors of this director's syncd and checkd.
func (rs *runningShare) openDaemonMonitors() {
	s := rs.startSettings
	c := local.Config{Log: rs.log, Events: &rs.events, SetFault: rs.engine.SetFault, MarkerPrefix: s.ControlSocket}
	if s.UsesIPVS {
		c.IPVSAddrs = s.VIPs
	}
	c.Socket, c.IsConfigured = s.SyncdSocket, expectsDaemon(s, "syncd")
	rs.syncdMonitor = local.NewSyncdMonitor(c, s.MaxWaitForSyncd, rs.describeOtherDirectors)
	c.Socket, c.IsConfigured = s.File.Control.CheckdSocket, expectsDaemon(s, "checkd")
	rs.checkdMonitor = local.NewCheckdMonitor(c, func() bool { return !rs.syncdMonitor.IsMirrorBroken() })
}

// reloadExpectedDaemons applies control.expect, and forgets the daemons that were only seen and
// are gone.
func (rs *runningShare) reloadExpectedDaemons(s *settings.Share) {
	rs.syncdMonitor.Reload(expectsDaemon(s, "syncd"))
	rs.checkdMonitor.Reload(expectsDaemon(s, "checkd"))
}

// expectsDaemon reports whether control.expect names a daemon. A node that serves no clients
// needs none, although it may have a copy of the directors' file.
func expectsDaemon(s *settings.Share, name string) bool {
	return len(s.VIPs) > 0 && slices.Contains(s.File.Control.ExpectedDaemons, name)
}

func (rs *runningShare) describeOtherDirectors(ctx context.Context) local.OtherDirectors {
	others := local.OtherDirectors{MayHaveStaleTables: rs.checkdMonitor.HasSilentPeers()}
	snap, err := rs.engine.Snapshot(ctx)
	if err != nil {
		return others // The share is stopping.
	}
	for _, m := range snap.Members[1:] {
		if m.Heard && m.Role == "director" && m.State != "left" && m.State != "foreign" {
			others.Count++
		}
	}
	return others
}
