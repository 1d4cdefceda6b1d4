package ownership

import (
	"net/netip"
	"testing"
	"time"

	"saru/conntable"
	"saru/partition"
)

func TestNewDivisionKeepsOtherServicesOwners(t *testing.T) {
	vip := netip.MustParseAddr("10.9.0.100")
	plan := partition.Plan{VIPs: partition.Hosts(vip), Buckets: 256, Default: partition.Division{Sense: partition.SrcPort}}
	var f Feed
	now := time.Now()
	for _, step := range []struct {
		persistent uint16 // the port that becomes so, or 0
		lasts      time.Duration
		web, mail  Owner
	}{
		{0, 2 * SettleTime, Here, Here},
		{80, SettleTime / 4, Unknown, Here},
		{25, SettleTime / 4, Unknown, Unknown},
		{0, SettleTime, Here, Here},
	} {
		if step.persistent != 0 {
			plan.Services = append(plan.Services, partition.Service{VIP: plan.VIPs[0], Port: step.persistent, Division: partition.Division{Sense: partition.SrcAddr}})
		}
		for end := now.Add(step.lasts); now.Before(end); now = now.Add(MaxReportAge / 4) {
			if err := f.Update(now, NewReport(plan, partition.FullSet(256))); err != nil {
				t.Fatal(err)
			}
		}
		for port, want := range map[uint16]Owner{80: step.web, 25: step.mail} {
			k := conntable.Key{Protocol: partition.TCP, Client: netip.MustParseAddrPort("198.51.100.7:40000"), Virtual: netip.AddrPortFrom(vip, port)}
			if got, _ := f.OwnerOf(now, &k); got != want {
				t.Errorf("%+v: port %d is %v", step, port, got)
			}
		}
	}
}
