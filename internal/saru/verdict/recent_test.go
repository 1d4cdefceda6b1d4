package verdict

import (
	"strings"
	"testing"
	"time"

	"saru/internal/saru/fault"
)

// A timeline decides on one share at several moments.
type timeline struct {
	*testing.T
	share  *Share
	recent RecentChanges
}

// expect checks the line of 'saru health' at a second, after its summary.
func (l *timeline) expect(second int, want string) {
	l.Helper()
	l.recent.Mark(time.Unix(int64(1000+second), 0), l.share)
	if got := strings.Join(Decide(l.share).ProblemTexts(), "; "); got != want {
		l.Errorf("at second %d:\n got %s\nwant %s", second, got, want)
	}
}

func TestFirewallIsBlamedOnlyForOverdueReport(t *testing.T) {
	l := timeline{T: t, share: healthyShare()}
	d3 := &l.share.Members[2]
	d3.State, d3.Report, d3.IsReportUnknown = stateJoining, nil, true
	l.expect(0, "redundancy is reduced (d3 is joining)")
	d3.State = stateReady
	l.expect(2, "not all is known yet (d3: its report is on the way): ask again in a moment")
	l.expect(10, "faults may go unnoticed (d3: its report has not arrived): open the port of cluster.bind between the directors, for TCP and UDP, and exempt it from source NAT")
	// After a restart the director gets its time again.
	d3.State = stateLeft
	l.expect(11, "")
	d3.State = stateJoining
	l.expect(60, "redundancy is reduced (d3 is joining)")
}

func TestSpreadingChangeIsOneShortProblem(t *testing.T) {
	l := timeline{T: t, share: healthyShare()}
	configure := func(i int, addresses, checks string) {
		l.share.Members[i].Report.Settings = []Setting{NewSetting("share.addresses", addresses), NewOpaqueSetting(CheckdSettingName, checks)}
	}
	for i := range 3 {
		configure(i, "a", "a")
	}
	l.expect(0, "")
	const spreading = "a change has not reached all directors yet (checkd's configuration, share.addresses changed moments ago): ask again in a moment"
	configure(0, "b", "b")
	l.share.Members[0].Report.Problems = []Problem{{Kind: fault.SourceDivision.String(), Level: Degraded, Cause: "the share keeps its old division"}}
	l.expect(1, spreading)
	configure(1, "b", "b")
	configure(2, "b", "b")
	l.expect(3, spreading)
	l.share.Members[0].Report.Problems = nil
	l.expect(4, "")

	// A change that stays on one director is a mistake.
	configure(0, "c", "b")
	l.expect(20, "a change has not reached all directors yet (share.addresses changed moments ago): ask again in a moment")
	l.expect(28, "the directors do not act alike (share.addresses differs: c on d1; b on d2, d3): make their files the same and reload; the log says if that takes a restart")
}
