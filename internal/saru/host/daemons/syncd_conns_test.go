package daemons

import (
	"math"
	"testing"
	"time"

	"saru/internal/saru/fault"
	"saru/syncproto/peer"
)

var hearsOnlyD2 = &syncdStatus{Synced: true, Peers: []peer.PeerStatus{{Name: "d2", State: "up"}, {Name: "d3", State: "silent"}}}

func TestStaleTableKeepsShareWhileAnyDirectorLacksSyncd(t *testing.T) {
	d := newDirector(t)
	d.otherDirectors = 2
	d.pass(time.Second, hearsOnlyD2, healthyCheckd)
	if d.pass(time.Minute, hearsOnlyD2, nil); d.isDegraded() {
		t.Error("the share moves, although d3 could not keep its connections")
	}
}

func TestDirectorWithoutBucketsIsDegradedWhileItLacksConnections(t *testing.T) {
	for _, c := range []struct {
		name       string
		status     *syncdStatus
		givers     []string
		isDegraded bool
	}{
		{"its syncd is gone", nil, []string{"d2"}, true},
		{"the owner's syncd is silent", hearsOnlyD2, []string{"d3"}, true},
		{"another standby's syncd is silent", hearsOnlyD2, []string{"d2"}, false},
		{"it has buckets itself", nil, nil, false},
	} {
		d := newDirector(t)
		d.pass(time.Second, syncedAlone, nil)
		d.restartSaru()
		d.otherDirectors, d.givers = 2, c.givers
		for range 20 {
			d.pass(time.Second, c.status, nil)
			if mayJoin := d.table.Fitness().JoinRule == fault.JoinAlways; mayJoin && d.isDegraded() != c.isDegraded {
				t.Fatalf("%s: it may join, and degraded is %v", c.name, d.isDegraded())
			}
		}
		if rule := d.table.Fitness().JoinRule; rule != fault.JoinAlways {
			t.Errorf("%s: it never joins, and so could not relieve a director with an outage", c.name)
		}
	}
}

// After a boot or a restored snapshot, syncd may need seconds longer than saru.
func TestLateSyncdDelaysTheJoinWithoutDegradingTheDirector(t *testing.T) {
	d := newDirector(t)
	d.pass(time.Second, syncedAlone, nil)
	d.restartSaru()
	d.otherDirectors, d.givers = 1, []string{"d2"}
	d.pass(8*time.Second, nil, nil)
	if d.table.Fitness().JoinRule == fault.JoinAlways || d.isDegraded() {
		t.Fatalf("while syncd starts: %+v", d.table.Fitness())
	}
	d.pass(time.Second, hearsOnlyD2, nil)
	if d.table.Fitness().JoinRule != fault.JoinAlways || d.isDegraded() {
		t.Errorf("when syncd is synced: %+v", d.table.Fitness())
	}
}

// At a joint boot a director may be ready before its syncd is synced, so the delay must end.
func TestSyncdThatDiesBeforeItIsSyncedDegradesTheDirectorLater(t *testing.T) {
	for _, c := range []struct {
		name          string
		lastStatus    *syncdStatus
		isDegradedAt8 bool
	}{
		{"synced", hearsOnlyD2, true},
		{"not synced", &syncdStatus{Peers: hearsOnlyD2.Peers}, false},
	} {
		d := newDirector(t)
		d.pass(time.Second, syncedAlone, nil)
		d.restartSaru()
		// The end of timing.delay would also end the start.
		d.syncd.maxWaitForSyncd = math.MaxInt64
		d.otherDirectors, d.givers = 1, []string{"d2"}
		d.pass(2*time.Second, c.lastStatus, nil)
		d.pass(6*time.Second, nil, nil)
		if d.isDegraded() != c.isDegradedAt8 {
			t.Errorf("%s: 8 s after the start, degraded is %v", c.name, d.isDegraded())
		}
		if d.pass(3*time.Second, nil, nil); !d.isDegraded() {
			t.Errorf("%s: it is not degraded 11 s after the start", c.name)
		}
	}
}
