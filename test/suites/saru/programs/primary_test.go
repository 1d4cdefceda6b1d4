package programs

import (
	"os"
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/internal/seal"
	"saru/test/lib/sarulab"
)

// newPrimaryPair returns a sound pair whose primary is d2, although d1 is preferred. The notify
// scripts record the roles. test/suites/guides has the same with PostgreSQL.
func newPrimaryPair(t *testing.T) (l *sarulab.Lab, d1, d2 *sarulab.Node) {
	l = newElectionLab(t, "")
	d1, d2 = l.Nodes[0], l.Nodes[1]
	for _, n := range l.Nodes {
		n.AppendTrackerConfig(`[[track]]
name = "database"
command = "sh DIR/NODE.check"
primary = true
interval = "100ms"
timeout = "1m"
fall = 5`)
	}
	setPrimary(d1, false)
	setPrimary(d2, true)
	l.StartEach()
	awaitSoundPair(d2, d1)
	return l, d1, d2
}

func setPrimary(n *sarulab.Node, isPrimary bool) {
	if isPrimary {
		n.WriteTrackedFile(".check", "exit 0")
	} else {
		n.WriteTrackedFile(".check", "exit 1")
	}
}

func awaitSoundPair(primary, standby *sarulab.Node) {
	for _, n := range []*sarulab.Node{primary, standby} {
		n.AwaitHealth(verdict.Healthy, sarulab.IsServedBy(primary.Name), sarulab.HasStandby(standby.Name))
	}
}

func TestShareFollowsThePrimaryAndItsStandbyIsHealthy(t *testing.T) {
	t.Parallel()
	l, d1, d2 := newPrimaryPair(t)
	awaitRoles(l, "BACKUP", "MASTER")
	d1.Await(sarulab.HasTracker("database", api.TrackerIdle))
	d2.CheckOutput("move 1 d1", 1, "d1 is not the primary")
	d1.CheckOutput("move 1 d2", 0, "d2")
	d2.CheckOutput("drain", 1, "stays with the primary")
	d2.CheckOutput("undrain", 0, "")

	// With its fall, the old primary's tracker notices the switchover last.
	setPrimary(d2, false)
	setPrimary(d1, true)
	awaitSoundPair(d1, d2)
	awaitRoles(l, "MASTER", "BACKUP")
	d1.AwaitExit("events", 0, "d2 is not the primary")

	setPrimary(d1, false)
	awaitRoles(l, "BACKUP", "BACKUP")
	d2.AwaitHealth(verdict.NotServed, sarulab.HasProblem(verdict.KindNoPrimary))
	setPrimary(d1, true)
	awaitSoundPair(d1, d2)
}

func TestSecondPrimaryGetsTheShareOnlyByAMoveOrAsAPromotedReplica(t *testing.T) {
	t.Parallel()
	l, d1, d2 := newPrimaryPair(t)
	isSecond := func(name string) sarulab.StatusCondition {
		return sarulab.HasMember(1, name, func(m api.MemberStatus) bool { return m.Primary == "second" })
	}
	setPrimary(d1, true)
	for _, n := range l.Nodes {
		n.AwaitHealth(verdict.Degraded, sarulab.IsServedBy("d2"), isSecond("d1"), sarulab.HasProblem(verdict.KindSecondPrimary, "d1", "d2"))
	}
	d1.AwaitLogText("this director is a second primary")
	d1.AwaitExit("events", 0, "d1: is a second primary")

	// d1 must not serve while it is alone, not even after a restart.
	d2.Kill()
	d1.Kill()
	l.Must(os.Remove(l.Dir + "/d1.role"))
	d1.Start()
	d1.AwaitHealth(verdict.NotServed, sarulab.HasState("ready"), sarulab.HasProblem(verdict.KindSecondPrimary, "d1"))
	time.Sleep(time.Second)
	awaitRoles(l, "BACKUP", "MASTER")
	d2.Start()
	d1.AwaitHealth(verdict.Degraded, sarulab.IsServedBy("d2"))

	d2.CheckOutput("move 1 d1", 0, "d1")
	d1.AwaitHealth(verdict.Degraded, sarulab.IsServedBy("d1"), isSecond("d2"))

	setPrimary(d2, false)
	awaitSoundPair(d1, d2)
	d2.Kill()
	setPrimary(d1, false)
	d1.Await(sarulab.HasTracker("database", api.TrackerIdle))
	setPrimary(d2, true)
	d2.Start()
	awaitSoundPair(d2, d1)
}

func TestOldPrimaryThatStartsFirstLosesToTheStoredTerm(t *testing.T) {
	t.Parallel()
	l, d1, d2 := newPrimaryPair(t)
	d2.Kill()
	setPrimary(d1, true)
	d1.Await(sarulab.IsServedBy("d1"))
	d1.Kill()
	d2.Start()
	d2.Await(sarulab.IsServedBy("d2"))
	d1.Start()
	for _, n := range l.Nodes {
		n.AwaitHealth(verdict.Degraded, sarulab.IsServedBy("d1"), sarulab.HasProblem(verdict.KindSecondPrimary, "d1", "d2"))
	}
}

func TestRecordOutlivesAStartWithoutAResult(t *testing.T) {
	t.Parallel()
	_, d1, d2 := newPrimaryPair(t)
	d2.Kill()
	d2.WriteTrackedFile(".check", "exec sleep 30")
	d2.Start()
	d2.Await(sarulab.HasTracker("database", api.TrackerPending))
	time.Sleep(2 * sarulab.Pace.Lease)
	d2.Kill()
	setPrimary(d2, true)
	d2.Start()
	awaitSoundPair(d2, d1)
}

func TestPrimaryServesAfterAChangeOfTheSeed(t *testing.T) {
	t.Parallel()
	l, d1, d2 := newPrimaryPair(t)
	changeSeed(l, d2, d1)
	awaitSoundPair(d2, d1)
}

// changeSeed gives the directors a new seed, and restarts one after the other.
func changeSeed(l *sarulab.Lab, order ...*sarulab.Node) {
	cfg, err := settings.Read(order[0].Conf)
	l.Must(err)
	l.Must(os.WriteFile(cfg.File.Cluster.KeyFile, []byte(l.ClusterKey()+"\nseed "+seal.NewKey()+"\n"), 0o600))
	for _, n := range order {
		n.Kill()
		n.Start()
		time.Sleep(5 * sarulab.Pace.Lease)
	}
}

func TestPrimaryWithADamagedRecordNeedsAMove(t *testing.T) {
	t.Parallel()
	l, d1, d2 := newPrimaryPair(t)
	d1.Kill()
	d2.Kill()
	l.Must(os.WriteFile(d2.StateDir()+"/primary-1-d2.json", []byte("{"), 0o600))
	d2.Start()
	d2.AwaitHealth(verdict.NotServed, sarulab.HasState("ready"), sarulab.HasProblem(verdict.KindSecondPrimary, "d2"))
	d2.CheckOutput("move 1 d2", 0, "d2")
	d2.Kill()
	d2.Start()
	d2.Await(sarulab.IsServedBy("d2"))
}

func TestPrimaryThatCannotStoreItsTermServesAndIsReported(t *testing.T) {
	t.Parallel()
	l, d1, d2 := newPrimaryPair(t)
	l.Must(os.RemoveAll(d1.StateDir()))
	l.Must(os.WriteFile(d1.StateDir(), nil, 0o600))
	setPrimary(d2, false)
	setPrimary(d1, true)
	d2.AwaitHealth(verdict.Degraded, sarulab.IsServedBy("d1"), sarulab.HasProblem("primary_term", "d1"))
	l.Must(os.Remove(d1.StateDir()))
	awaitSoundPair(d1, d2)
}

// Without a tracker for the primary, the same weight is keepalived's way to watch a server.
func TestAbsentWeightIsNoFaultOnlyInADatabasePair(t *testing.T) {
	t.Parallel()
	l, d1, d2 := newPrimaryPair(t)
	l.EditConfig("prefer = ", "priorities = [100]\nprefer = ")
	for _, n := range l.Nodes {
		n.WriteTrackedFile(".role-check", "test "+n.Name+" = d2")
		n.AppendTrackerConfig("[[track]]\nname = 'role'\ncommand = 'sh DIR/NODE.role-check'\nweight = 10")
		n.Signal(syscall.SIGHUP)
	}
	d1.Await(sarulab.HasTracker("role", api.TrackerIdle))
	awaitSoundPair(d2, d1)
	// No role explains a check that fails everywhere.
	d2.WriteTrackedFile(".role-check", "exit 1")
	d1.AwaitHealth(verdict.Degraded, sarulab.HasProblem("tracker", "d2"))
	d2.WriteTrackedFile(".role-check", "exit 0")
	awaitSoundPair(d2, d1)

	l.EditConfig("primary = true", "weight = 10")
	for _, n := range l.Nodes {
		n.Signal(syscall.SIGHUP)
	}
	d1.Await(sarulab.HasTracker("role", api.TrackerFailing))
	d2.AwaitHealth(verdict.Degraded, sarulab.HasProblem("tracker", "d1"))
}

func TestStandbyWhoseCheckCannotRunIsReported(t *testing.T) {
	t.Parallel()
	_, d1, d2 := newPrimaryPair(t)
	d1.WriteTrackedFile(".check", "no-such-psql")
	d2.AwaitHealth(verdict.Degraded, sarulab.IsServedBy("d2"), sarulab.HasProblem("tracker", "d1"))
	setPrimary(d1, false)
	awaitSoundPair(d2, d1)
}

// The standby is preferred, so it takes the share if it counts as fit while its check runs.
func TestReloadThatRemovesOrAddsTheKeyLeavesTheStandbyOut(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string][2]string{"removes": {"primary = true", "effect = 'close'"}, "adds": {"effect = 'close'", "primary = true"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, d1, d2 := newPrimaryPair(t)
			reload := func(old, key string) {
				l.EditConfig(old, key)
				for _, n := range l.Nodes {
					n.Signal(syscall.SIGHUP)
					n.Await(func(st *api.Status) bool { return st.Trackers[0].IsPrimary == (key == "primary = true") })
				}
			}
			if name == "adds" {
				reload(keys[1], keys[0])
				d1.Await(sarulab.HasTracker("database", api.TrackerFailing))
				d2.Await(sarulab.IsServedBy("d2"))
			}
			d1.WriteTrackedFile(".check", "exec sleep 60")
			reload(keys[0], keys[1])
			time.Sleep(3 * time.Second)
			d1.Await(sarulab.HasTracker("database", api.TrackerPending), sarulab.IsServedBy("d2"))
		})
	}
}
