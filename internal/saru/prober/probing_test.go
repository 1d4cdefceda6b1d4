package prober

import (
	"testing"
	"time"

	"saru/internal/saru/probe"
	"saru/membership"
)

func TestOnlyPoorLinksThatProbesPassCount(t *testing.T) {
	for name, c := range map[string]struct {
		members []membership.MemberInfo
		want    bool
	}{
		"none":              {[]membership.MemberInfo{{}, {Open: 256}}, false},
		"the prober's":      {[]membership.MemberInfo{{HasPoorLink: true}, {Open: 256}}, true},
		"the owner's":       {[]membership.MemberInfo{{}, {Open: 256, HasPoorLink: true}}, true},
		"another standby's": {[]membership.MemberInfo{{}, {Open: 256}, {HasPoorLink: true}}, false},
	} {
		if got := doProbesPassPoorLink(c.members); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

// A mute director's clients must be served again within 5 s. Of these, the report, the decision and
// the move take about one assessInterval each.
func TestProbesAcrossPoorLinkTellQueueFromSilenceInTime(t *testing.T) {
	const (
		troubleBeginsAt = 10 * time.Second
		deadline        = troubleBeginsAt + 5*time.Second - 3*assessInterval
	)
	cluster := probe.Cluster{Services: make([]probe.Service, 1), ExpectsSYNACK: true, Directors: []probe.Director{
		{Name: "d1", SendsReports: true}, {Name: "d2", SendsReports: true, HasBuckets: true, ResetsUnknownConns: true},
	}}
	replyByKind := map[probe.Kind]probe.Outcome{probe.SYNProbe: probe.OutcomeAccepted, probe.ACKProbe: probe.ResetByDirector}
	for delay, want := range map[time.Duration]probe.View{700 * time.Millisecond: probe.ViewServing, time.Hour: probe.ViewSilent} {
		sc := probe.NewScheduler("d1", 1)
		var got probe.View
		for now := time.Second; now <= deadline; {
			got = sc.Report(now).ViewByDirector["d2"]
			due := sc.DueProbes(now, cluster)
			isDelayed := now > troubleBeginsAt && len(due) > 0
			if isDelayed {
				now += min(delay, poorLinkReplyTimeout)
			} else {
				now += 10 * time.Millisecond
			}
			for _, a := range due {
				outcome := replyByKind[a.Kind]
				if isDelayed && delay > poorLinkReplyTimeout {
					outcome = probe.OutcomeNoReply
				}
				sc.RecordOutcome(now, a, outcome)
			}
		}
		if got != want {
			t.Errorf("with replies that take %v the director is %q, want %q", delay, got, want)
		}
	}
}
