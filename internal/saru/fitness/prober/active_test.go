package prober

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/settings"
)

type quietEngine struct{ Engine }

func (quietEngine) SetFault(context.Context, fault.Fault)       {}
func (quietEngine) IsTrialCostly(context.Context) (bool, error) { return false, nil }

// The peer keeps its view for 5 s after its last probe, and sends none into a bucket for 2 s.
func TestOldRefusalsDoNotCountAfterListenerIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &settings.Share{NodeName: "d1", ProbeMode: settings.ProbeAndGiveShareAway, VIPs: []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32")}}
		m := NewMonitor(Config{
			Log: slog.New(slog.DiscardHandler), Settings: func() *settings.Share { return s }, Events: &eventlog.Log{},
			Engine: quietEngine{}, AreTrackersDeciding: func(time.Time) bool { return false },
		})
		time.Sleep(time.Minute)
		refused := []proberules.Assessment{{IsAtFault: true, View: proberules.ViewRefusing, WorkingPeer: "d2"}, {}}
		for round := range 8 {
			m.server.leavesClients = round < 4
			if err := m.updateAllowance(t.Context(), refused); err != nil || m.allowance != proberules.FullShare {
				t.Fatalf("round %d: the allowance is %v (%v)", round, m.allowance, err)
			}
			time.Sleep(proberules.AssessInterval)
		}
	})
}
