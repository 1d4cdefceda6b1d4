package prober

import (
	"context"
	"net/netip"
	"slices"
	"testing"
	"time"

	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

func TestOnlyPoorLinksThatProbesPassCount(t *testing.T) {
	for name, c := range map[string]struct {
		members []membership.MemberInfo
		want    bool
	}{
		"none":              {[]membership.MemberInfo{{}, {Open: 256}}, false},
		"the prober's":      {[]membership.MemberInfo{{HasPoorLink: true}, {Open: 256}}, true},
		"the owner's":       {[]membership.MemberInfo{{}, {Open: 256, HasPoorLink: true}}, true},
		"a mute owner's":    {[]membership.MemberInfo{{}, {Open: 256, HasPoorLink: true, AreFramesMissing: true}}, false},
		"another standby's": {[]membership.MemberInfo{{}, {Open: 256}, {HasPoorLink: true}}, false},
		"the owner's, on a LAN that drops the heartbeats' frames": {[]membership.MemberInfo{
			{LAN: membership.LANReport{Evidence: membership.HearsAllDirectors}}, {Open: 256, HasPoorLink: true, AreFramesMissing: true},
		}, true},
	} {
		if got := doProbesPassPoorLink(c.members); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

// A mute director's clients must be served again within 5 s. Of these, the report, the decision and
// the move take about one proberules.AssessInterval each.
func TestProbesAcrossPoorLinkTellQueueFromSilenceInTime(t *testing.T) {
	const (
		troubleBeginsAt = 10 * time.Second
		deadline        = troubleBeginsAt + 5*time.Second - 3*proberules.AssessInterval
	)
	cluster := proberules.Cluster{Services: make([]proberules.Service, 1), ExpectsSYNACK: true, Directors: []proberules.Director{
		{Name: "d1", SendsReports: true}, {Name: "d2", SendsReports: true, HasBuckets: true, ResetsUnknownConns: true},
	}}
	replyByKind := map[proberules.Kind]proberules.Outcome{proberules.SYNProbe: proberules.OutcomeAccepted, proberules.ACKProbe: proberules.ResetByDirector}
	for delay, want := range map[time.Duration]proberules.View{700 * time.Millisecond: proberules.ViewServing, time.Hour: proberules.ViewSilent} {
		sc := proberules.NewScheduler("d1", 1)
		var got proberules.View
		for now := time.Second; now <= deadline; {
			got = sc.Report(now).ViewByDirector["d2"]
			due := sc.DueProbes(now, cluster)
			isDelayed := now > troubleBeginsAt && len(due) > 0
			if isDelayed {
				now += min(delay, proberules.PoorLinkReplyTimeout)
			} else {
				now += 10 * time.Millisecond
			}
			for _, a := range due {
				outcome := replyByKind[a.Kind]
				if isDelayed && delay > proberules.PoorLinkReplyTimeout {
					outcome = proberules.OutcomeNoReply
				}
				sc.RecordOutcome(now, a, outcome)
			}
		}
		if got != want {
			t.Errorf("with replies that take %v the director is %q, want %q", delay, got, want)
		}
	}
}

// A standbyEngine hears the director d1, which has all buckets.
type standbyEngine struct {
	Engine
	owner           bucketHistory
	isMissedByOwner bool
}

func (e *standbyEngine) Snapshot(context.Context) (membership.Snapshot, error) {
	return membership.Snapshot{Members: []membership.MemberInfo{{Name: "d2"}, {Name: "d1", MissesThisNode: e.isMissedByOwner}}}, nil
}

func (e *standbyEngine) OpenBucketsByDirector(context.Context) ([]membership.Holding, map[string][6]byte, bool, error) {
	return []membership.Holding{{Name: "d1", Open: e.owner.openNow}}, map[string][6]byte{"d1": e.owner.directorMAC}, false, nil
}

// Behind an uplink that sends nothing, a director hears the owner, and loses all its probes.
func TestLostProbesShowNothingOfDirectorThatDoesNotHearThisNode(t *testing.T) {
	need.Kernel(t, need.Plain)
	standby := testnet.NewNamespace(t)
	nobody := testnet.NewNamespace(t)
	testnet.AddVeth(t, testnet.Handle(t, standby), "eth0", nobody, "eth0")
	testnet.LinkUp(t, testnet.Handle(t, standby), "eth0", "10.9.0.2/24")
	testnet.LinkUp(t, testnet.Handle(t, nobody), "eth0")
	testnet.AwaitCarrier(t, testnet.Handle(t, standby), "eth0")
	s := &settings.Share{
		NodeName: "d2", Interface: "eth0", Mode: settings.ModeSingle, Lease: 300 * time.Millisecond,
		VIPs: partition.Hosts(netip.MustParseAddr("10.9.0.100")), ProbePorts: []uint16{80}, BucketCount: 256,
	}
	s.HashedField, _ = partition.ParseSense("src-port")
	s.BucketMethod, _ = partition.ParseMethod("hash")
	for isMissed, want := range map[bool]proberules.Outcome{false: proberules.OutcomeNoReply, true: proberules.OutcomeInconclusive} {
		engine := &standbyEngine{isMissedByOwner: isMissed}
		engine.owner.directorMAC = [6]byte{2, 5: 99}
		for b := range s.BucketCount {
			engine.owner.openNow.Add(b)
		}
		engine.owner.openPerSecond = slices.Repeat([]partition.Set{engine.owner.openNow}, minBucketOpenSecondsForACK)
		m := NewMonitor(Config{Engine: engine, HasPoorLink: never, Settings: func() *settings.Share { return s }})
		m.settings = s
		m.bucketHistoryByDirector["d1"] = &engine.owner
		m.bucketHistoryByDirector["d2"] = &bucketHistory{}
		m.paths = m.paths[:1]
		direct := m.paths[0]
		err := testnet.Within(standby, func() error {
			direct.named = s.NamedServices()
			direct.refreshTargets(s, nil, m.now(), true)
			direct.updateCluster(m.now(), m.bucketHistoryByDirector, nil)
			m.sendDueProbes(t.Context())
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if _, counts := m.Status(); counts[want.String()] == 0 {
			t.Errorf("missed by the owner: %t: the outcomes are %v, want %v", isMissed, counts, want)
		}
	}
}

func never() bool { return false }
