package prober

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/saru/host/ifcheck"
)

// Each step lasts for some seconds, and must leave the fault with that subject, or none.
func TestServiceFaultFollowsResults(t *testing.T) {
	var (
		answered   = serviceResult{isAnswered: true, wasEverAnswered: true}
		neverWorks = serviceResult{isFailing: true}
		died       = serviceResult{isFailing: true, wasEverAnswered: true}
		mixed      = serviceResult{isAnswered: true, isFailing: true, wasEverAnswered: true}
	)
	type step struct {
		result       serviceResult
		lasts        time.Duration
		subject      string
		failsClients bool
	}
	for name, c := range map[string]struct {
		usesIPVS bool
		steps    []step
	}{
		"an idle port gets a server, and loses it": {false, []step{
			{neverWorks, 2 * time.Second, "idle", false}, {mixed, 3 * time.Second, "idle", false}, {answered, time.Millisecond, "", false}, {died, 2 * time.Second, "down", true},
		}},
		"a service of IPVS never works, then in part": {true, []step{{neverWorks, 2 * time.Second, "down", true}, {mixed, 7 * time.Second, "partial", true}}},
		"a short failure": {true, []step{{mixed, 500 * time.Millisecond, "", false}, {answered, time.Second, "", false}}},
	} {
		var tracker serviceFaultTracker
		var table fault.Table
		var now time.Duration
		for i, s := range c.steps {
			s.result.addr = netip.MustParseAddrPort("10.9.0.100:80")
			for end := now + s.lasts; now < end; now += 100 * time.Millisecond {
				for _, f := range tracker.update(now, []serviceResult{s.result}, c.usesIPVS) {
					table.Set(time.Time{}, f)
				}
			}
			got := table.All()
			if s.subject == "" && len(got) == 0 {
				continue
			}
			if len(got) != 1 || got[0].Subject != s.subject || got[0].FailsClients != s.failsClients || !strings.Contains(got[0].Message, "10.9.0.100:80") {
				t.Errorf("%s, step %d: %+v", name, i, got)
			}
		}
	}
}

func TestWrongInterfaceFailsClientsOnlyIfThatIsCertain(t *testing.T) {
	for name, c := range map[string]struct{ hasOwnNetwork, hasRouter, failsClients bool }{
		"the wrong interface":          {true, false, true},
		"and a router on it":           {true, true, false},
		"an interface without address": {false, false, false},
	} {
		m := &ifcheck.Mismatch{Addr: netip.MustParseAddr("10.9.0.100"), OtherDevice: "eth0", HasOwnNetwork: c.hasOwnNetwork}
		if f := describeMismatch("eth1", m, func(bool) bool { return c.hasRouter }); !f.IsActive() || f.FailsClients != c.failsClients {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
