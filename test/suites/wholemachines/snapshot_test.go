package wholemachines

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/membership"
	"saru/test/lib/labtest"
	"saru/test/lib/machinelab"
)

const (
	// The guest's clock jumps by snapshotAge, which is longer than each daemon's WatchdogSec.
	snapshotAge = 31 * time.Second
	// rejoinLimit is the time in which a restored director must be back, with new boot IDs.
	rejoinLimit = 10 * time.Second
)

// restoreSnapshot puts d2 back to a snapshot with memory, while it is connected.
func restoreSnapshot(t *testing.T, p *pair) {
	good := p.d1
	restored := p.d2
	persistent := p.addPersistentService(t)
	p.awaitHealthy(t)
	if persistent.countClientsOf(t, "r1") == 0 {
		t.Fatal("r1 has no persistent clients")
	}
	wire := p.watchBootIDs(t, restored)
	p.Await("datagrams of all daemons", func() error { return wire.checkNewIDs(time.Time{}) })
	beforeSave := time.Now()
	restored.TellMonitor("savevm old")
	saved := time.Now()
	p.awaitHealthy(t)
	persistent.moveClientsToR2(t)
	p.awaitHealthy(t)
	persistent.assertClientsAreAtR2(t, "before the restore")
	clock.Sleep(snapshotAge - clock.Since(saved))
	if renewed := wire.listRenewed(beforeSave); len(renewed) > 0 {
		t.Errorf("%q took new boot IDs, although the snapshot was only saved", renewed)
	}

	oldStates := listOwnStates(t, good)
	restored.TellMonitor("loadvm old")
	began := time.Now()
	for wire.checkNewIDs(began) != nil && clock.Since(began) < rejoinLimit {
		clock.Sleep(50 * time.Millisecond)
	}
	if err := wire.checkNewIDs(began); err != nil {
		t.Errorf("%v after the restore: %v", rejoinLimit, err)
	} else {
		t.Logf("all daemons have new boot IDs after %v", clock.Since(began))
	}
	// The pause between the polls of awaitStatus would add up to a second.
	for clock.Since(began) < machinelab.WaitTimeout {
		out, err := good.Run("saru health")
		if err == nil && strings.Contains(out, "2 of 2 directors serve") {
			break
		}
		t.Logf("after %v: %s", clock.Since(began), out)
		clock.Sleep(100 * time.Millisecond)
	}
	if took := clock.Since(began); took > rejoinLimit {
		t.Errorf("the cluster is healthy after %v, want at most %v", took, rejoinLimit)
	} else {
		t.Logf("the cluster is healthy after %v", took)
	}

	// The old login's sequence numbers have gone back too.
	restored.AwaitBoot()
	p.awaitHealthy(t)
	persistent.assertClientsAreAtR2(t, "after the restore")
	wire.assertRepeatsRevealNothing(t)
	if states := listOwnStates(t, good); !slices.Equal(states, oldStates) {
		t.Errorf("%s had no fault, but changed its state:\nbefore %q\nafter  %q", good.Name, oldStates, states)
	}
	if out := good.MustRun("saru events --all"); !strings.Contains(out, "snapshot") {
		t.Errorf("no event names the snapshot:\n%s", out)
	}
}

// listOwnStates returns the events in which a director became ready, fenced, degraded and so on.
// Handing buckets back to its partner is no such event.
func listOwnStates(t *testing.T, m *machinelab.VM) (states []string) {
	for line := range strings.Lines(m.MustRun("saru events --json")) {
		var e eventlog.Event
		labtest.Must(t, json.Unmarshal([]byte(line), &e))
		if e.Kind == membership.StateChanged.String() && e.Node == m.Name+"@"+m.Address() {
			states = append(states, e.Time.Format(time.TimeOnly)+" "+e.Text)
		}
	}
	if states == nil {
		t.Fatalf("%s has no event about its own start", m.Name)
	}
	return states
}
