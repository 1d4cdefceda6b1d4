package saru

import (
	"context"
	"net/netip"
	"testing"

	"saru/internal/saru/settings"
	"saru/partition"
	"saru/test/fixture/enginetest"
	"saru/test/need"
)

// syncd asks for the ownership of all shares four times a second. Asking the later shares
// through their sockets would take about 2 % of a processor with 16 shares. Only shares that
// run are in the report.
func TestOwnershipReportBypassesOtherSharesControlSockets(t *testing.T) {
	need.RealTime(t, "a running engine's timers")
	var shares []*settings.Share
	for i := range 2 {
		shares = append(shares, &settings.Share{
			ID: i + 1, VIPs: partition.Hosts(netip.AddrFrom4([4]byte{10, 9, 0, byte(i)})), BucketCount: 256, HashedField: partition.SrcPort,
		})
	}
	p := newTestProcess(shares...)
	first, second := newRunningShare(p.shares[0]), newRunningShare(p.shares[1])
	first.engine, second.engine = enginetest.Start(t), enginetest.Start(t)
	router := p.newRouter(first.share, first)
	others := func(known string) int {
		t.Helper()
		report, err := router.ownershipReport(t.Context(), known)
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range report.OtherShares {
			if (known == o.PlanID) != (len(o.Plan.VIPs) == 0) {
				t.Errorf("plan %q is sent to a caller that knows %q: %+v", o.PlanID, known, o.Plan)
			}
		}
		return len(report.OtherShares)
	}
	if n := others(""); n != 0 {
		t.Errorf("%d shares report although they do not run", n)
	}
	inner, stop := context.WithCancel(t.Context())
	second.share.setRunningShare(inner, second)
	for _, known := range []string{"", second.share.planID(second.startSettings)} {
		if n := others(known); n != 1 {
			t.Errorf("%d other shares report, want 1", n)
		}
	}
	stop()
	if n := others(""); n != 0 {
		t.Errorf("%d shares report although they have ended", n)
	}
	second.share.clearRunningShare()
}
