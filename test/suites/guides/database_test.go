package guides

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestDatabasePairUnderPatroniLosesNoCommit(t *testing.T) {
	p := newDatabasePair(t, "d1", "d2", "w1")
	p.runSections("With Patroni")
	p.startClients()
	p.tryEventsThatChangeNoRole()

	p.assertNoLoss("switchover", func() { p.follow("A switchover with Patroni") })
	p.assertNoLoss("pause of the switch for 12 s", func() { p.pauseSwitch(12 * time.Second) })
	p.assertNoLoss("reboot of the primary", func() { p.Machine(p.primary).Reboot() })
	p.assertNoLoss("power cut of the primary, and its return", func() {
		p.Machine(p.primary).CutPower()
		p.awaitCommits("c1", "c2")
		p.Machine(p.primary).PowerOn()
	})
	p.assertNoLoss("split", func() {
		p.plugPrimaryInto("eth1")
		p.awaitCommits("c2")
		p.plugPrimaryInto("eth0")
	})
	p.assertNoLoss("the primary loses only etcd", func() {
		const rule = "ip rule %s priority 1 ipproto tcp dport 2379 blackhole"
		p.mustRun(p.primary, "systemctl stop etcd; "+fmt.Sprintf(rule, "add"))
		p.repeatUntil(p.replica, "ip address", vip)
		p.mustRun(p.primary, "systemctl start etcd; "+fmt.Sprintf(rule, "delete"))
	})
	p.assertNoLoss("Patroni hangs on the primary", func() {
		p.mustRun(p.primary, "systemctl kill --kill-whom main --signal STOP patroni")
		p.repeatUntil(p.replica, "ip address", vip)
		p.awaitCommits("c1", "c2")
		p.mustRun(p.primary, "systemctl kill --kill-whom main --signal CONT patroni")
	})
	p.assertNoPromotion("power cut of the primary while it commits alone", func() {
		p.Machine(p.replica).CutPower()
		p.awaitCommits("c1", "c2")
		p.Machine(p.primary).CutPower()
		p.Machine(p.replica).PowerOn()
		// Patroni would promote within its ttl.
		time.Sleep(25 * time.Second)
		p.Machine(p.primary).PowerOn()
	})
	p.assertNoLoss("power cut of both, after which only the replica boots", func() {
		p.Machine(p.primary).CutPower()
		p.Machine(p.replica).CutPower()
		// The leader's key expires meanwhile, so Patroni promotes right after the start.
		time.Sleep(25 * time.Second)
		p.Machine(p.replica).PowerOn()
		p.awaitCommits("c1", "c2")
		p.Machine(p.primary).PowerOn()
	})
}

func TestDeadPatroniHostIsReplaced(t *testing.T) {
	p := newDatabasePair(t, "d1", "d2", "w1")
	p.runSections("With Patroni")
	p.startClients()
	p.assertNoLoss("a new machine for the dead primary", func() {
		p.Machine("d1").CutPower()
		p.awaitCommits("c1", "c2")
		p.installNewMachine("d1", "With Patroni", "saru init")
		p.runSections("Replacing a dead host with Patroni")
		p.repeatUntil("d1", "etcdctl endpoint health", "is healthy")
	})
	p.assertNoLoss("a switchover to the new machine", func() { p.follow("A switchover with Patroni") })
}

func TestDatabasePairByHandLosesNoCommit(t *testing.T) {
	p := newDatabasePair(t, "d1", "d2")
	p.runSections("By hand")
	p.startClients()
	p.tryEventsThatChangeNoRole()

	p.assertNoPromotion("pause of the switch for 12 s", func() { p.pauseSwitch(12 * time.Second) })
	p.assertNoPromotion("reboot of the primary", func() { p.Machine(p.primary).Reboot() })
	p.assertNoPromotion("power cut of the primary, without a failover", func() {
		p.Machine(p.primary).CutPower()
		p.repeatUntil(p.replica, "saru health || echo status $?", "status 2")
		p.Machine(p.primary).PowerOn()
	})
	p.assertNoLoss("switchover", func() { p.follow("A switchover by hand", "A failover by hand", "The old primary's return") })
	p.assertNoLoss("power cut of the primary, failover, and its return", func() {
		p.Machine(p.primary).CutPower()
		p.follow("A failover by hand")
		p.awaitCommits("c1", "c2")
		p.Machine(p.primary).PowerOn()
		p.awaitTwoPrimariesReported()
		p.awaitCommits("c1", "c2")
		p.follow("The old primary's return")
	})
	p.assertNoLoss("split, with a failover", func() {
		p.plugPrimaryInto("eth1")
		p.follow("A failover by hand")
		p.awaitCommits("c2")
		p.plugPrimaryInto("eth0")
		p.awaitPromotedHostServing()
		p.follow("The old primary's return")
	})
	p.assertNoLoss("promotion beside a running primary", func() {
		p.mustRun(p.replica, "become-primary")
		p.awaitTwoPrimariesReported()
		p.follow("Two primaries")
		p.follow("The old primary's return")
	})
}

// No operator tells saru which primary is the newer one.
func TestOldPrimaryHidesNoCommit(t *testing.T) {
	p := newDatabasePair(t, "d1", "d2")
	p.runSections("By hand")
	p.startClients()
	failOver := func() {
		p.follow("A failover by hand")
		p.awaitCommits("c2")
	}
	bootOldPrimaryFirst := func(problem string) {
		p.Machine(p.primary).CutPower()
		p.Machine(p.replica).CutPower()
		p.Machine(p.primary).PowerOn()
		p.repeatUntil(p.primary, "! saru health", problem)
		p.assertNoAddress(p.primary)
		p.Machine(p.replica).PowerOn()
		p.awaitPromotedHostServing()
		p.follow("The old primary's return")
	}
	p.assertNoLoss("the old primary boots before the new one", func() {
		p.Machine(p.primary).CutPower()
		failOver()
		bootOldPrimaryFirst("may have been promoted meanwhile")
	})
	p.assertNoLoss("power cut of both during a switchover, and the old primary boots first", func() {
		p.follow("A switchover by hand")
		failOver()
		bootOldPrimaryFirst("may be out of date")
	})
	p.assertNoLoss("the old primary reboots in a split", func() {
		p.plugPrimaryInto("eth1")
		failOver()
		p.Machine(p.primary).Reboot()
		// The new boot has a new port on the switch.
		p.plugPrimaryInto("eth1")
		time.Sleep(10 * time.Second)
		p.plugPrimaryInto("eth0")
		p.awaitPromotedHostServing()
		p.follow("The old primary's return")
	})
	p.assertNoLoss("the primary's switch reboots, and its ports work before its uplink", func() {
		p.Machine(p.primary).Unplug()
		p.plugPrimaryInto("eth1")
		failOver()
		p.Machine(p.primary).Plug()
		time.Sleep(20 * time.Second)
		p.plugPrimaryInto("eth0")
		p.awaitPromotedHostServing()
		p.follow("The old primary's return")
	})
	p.assertNoPromotion("power cut of both, after which only the primary boots", func() {
		p.Machine(p.primary).CutPower()
		p.Machine(p.replica).CutPower()
		p.Machine(p.primary).PowerOn()
		p.repeatUntil(p.primary, "! saru health", "may have been promoted meanwhile")
		p.follow("When only one host boots")
		p.Machine(p.replica).PowerOn()
	})
	p.assertNoPromotion("the primary reboots while the replica is off", func() {
		p.Machine(p.replica).CutPower()
		p.repeatUntil(p.primary, "! saru health", "unreachable")
		p.Machine(p.primary).Reboot()
		p.repeatUntil(p.primary, "ip address", vip)
		p.Machine(p.replica).PowerOn()
	})
}

func TestDeadDatabaseHostIsReplaced(t *testing.T) {
	p := newDatabasePair(t, "d1", "d2")
	p.runSections("By hand")
	p.startClients()
	p.assertNoLoss("a new machine for the dead primary", func() {
		p.Machine("d1").CutPower()
		p.installNewMachine("d1", "By hand", "chmod")
		p.RunStep(step{Host: "d2", Command: "! become-replica d1", WantOutput: "newest data"})
		p.follow("A failover by hand")
		p.runSections("Replacing a dead host")
	})
	p.assertNoPromotion("a new machine for the dead replica, from which the operator first copies by mistake", func() {
		p.Machine("d1").CutPower()
		p.installNewMachine("d1", "By hand", "chmod")
		// Both machines come from one image, so at first their databases have the same identifier.
		p.RunStep(step{Host: "d2", Command: "! become-replica d1", WantOutput: "newest data"})
		p.mustRun("d1", "pg_dropcluster --stop 15 main; pg_createcluster 15 main")
		for _, st := range p.listStepsBefore("d1", "By hand", "chmod") {
			p.RunStep(st)
		}
		p.RunStep(step{Host: "d2", Command: "! become-replica d1", WantOutput: "no copy of d1's"})
		p.mustRun("d1", admitShop)
		p.runSections("Replacing a dead host")
	})
	p.assertNoLoss("a switchover to the new machine", func() { p.follow("A switchover by hand", "A failover by hand", "The old primary's return") })
}

const readersVIP = "10.9.0.101"

// awaitReaders waits until a client's query at the readers' address reaches the given host.
func (p *databasePair) awaitReaders(name string) {
	other := map[string]string{"d1": "d2", "d2": "d1"}[name]
	p.repeatUntil(name, "ip address", readersVIP)
	if _, err := p.Machine(other).Run("true"); err == nil {
		p.repeatUntil(other, "ip address | grep "+readersVIP+" || echo none", "none")
	}
	p.Await("a connection to the readers' address", func() error {
		conn, err := p.Machine("c2").Dial(readersVIP+":5432", time.Second)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

func TestReadersAddressPrefersTheReplica(t *testing.T) {
	p := newDatabasePair(t, "d1", "d2")
	p.runSections("By hand")
	p.startClients()
	p.assertNoPromotion("a further address", func() { p.runSections("An address for readers") })
	p.awaitReaders("d2")
	p.assertNoPromotion("the replica stops", func() {
		p.mustRun("d2", "systemctl stop postgresql@15-main")
		p.awaitReaders("d1")
		p.mustRun("d2", "systemctl start postgresql@15-main")
		p.awaitReaders("d2")
	})
	p.assertNoLoss("a failover, after which the old primary runs alone", func() {
		p.Machine("d1").CutPower()
		p.follow("A failover by hand")
		p.awaitReaders("d2")
		p.Machine("d1").PowerOn()
		p.awaitPromotedHostServing()
		p.mustRun("d2", "systemctl stop postgresql@15-main")
		p.assertNoAddress("d1")
		p.mustRun("d1", "! ip address | grep "+readersVIP)
		p.mustRun("d2", "systemctl start postgresql@15-main")
		p.follow("The old primary's return")
		p.awaitReaders("d1")
	})
}

func TestReadersAddressPrefersPatronisReplica(t *testing.T) {
	p := newDatabasePair(t, "d1", "d2", "w1")
	p.runSections("With Patroni")
	p.startClients()
	p.assertNoPromotion("a further address", func() {
		for _, st := range readSteps(t, p.page, "An address for readers") {
			st.Command = strings.ReplaceAll(st.Command, `psql -X "replication=true target_session_attrs=standby" -c IDENTIFY_SYSTEM`, "curl -fs http://localhost:8008/synchronous")
			p.RunStep(st)
		}
	})
	p.awaitReaders("d2")
	p.assertNoLoss("switchover", func() {
		p.follow("A switchover with Patroni")
		p.awaitReaders("d1")
	})
	p.assertNoPromotion("the replica falls behind", func() {
		const rule = "ip rule %s to 10.9.0.3 ipproto tcp dport 5432 blackhole"
		p.mustRun("d1", fmt.Sprintf(rule, "add"))
		p.awaitReaders("d2")
		p.mustRun("d1", fmt.Sprintf(rule, "delete"))
		p.awaitReaders("d1")
	})
}

// tryEventsThatChangeNoRole has the events that are the same by hand and under Patroni.
func (p *databasePair) tryEventsThatChangeNoRole() {
	p.assertNoPromotion("upgrade of saru", p.upgradeSaru)
	for role, name := range map[string]string{"primary": p.primary, "replica": p.replica} {
		p.assertNoPromotion("saru killed on the "+role, func() {
			p.mustRun(name, "systemctl kill --signal KILL saru")
			p.repeatUntil(name, "systemctl show -p NRestarts saru", "NRestarts=1")
		})
	}
	p.assertNoPromotion("max_connections reached", p.exhaustConnections)
	p.assertNoPromotion("replication blocked", func() {
		const rule = "ip rule %s to %s ipproto tcp dport 5432 blackhole"
		p.mustRun(p.replica, fmt.Sprintf(rule, "add", databaseHosts[p.primary]))
		// Without the guide's wal_sender_timeout this takes more than a minute.
		p.mustRun(p.primary, "timeout 40 sh -c 'until saru health | grep replication; do sleep 1; done'")
		p.mustRun(p.replica, fmt.Sprintf(rule, "delete", databaseHosts[p.primary]))
	})
	p.assertNoPromotion("pause of the switch for 3 s", func() { p.pauseSwitch(3 * time.Second) })
	p.assertNoPromotion("reboot of the replica", func() { p.Machine(p.replica).Reboot() })
	p.assertNoPromotion("power cut of the replica", func() {
		p.Machine(p.replica).CutPower()
		p.repeatUntil(p.primary, "! saru health", "unreachable")
		p.Machine(p.replica).PowerOn()
	})
}

// exhaustConnections requires that the primary keeps the virtual IP while it refuses further clients.
func (p *databasePair) exhaustConnections() {
	const tooManyConnections = "53300"
	for {
		conn, err := connectToDatabase(p.Context(), p.Machine("c1"))
		if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == tooManyConnections {
			break
		}
		must(p.T, err)
		defer conn.Close(p.Context())
	}
	p.mustRun(p.primary, "for _ in $(seq 50); do ip -o address | grep "+vip+"; sleep 0.1; done")
}

func (p *databasePair) awaitTwoPrimariesReported() {
	p.repeatUntil(p.replica, `out=$(saru health) || { [ $? = 1 ] && echo "$out"; }`, "d1@10.9.0.2, d2@10.9.0.3: each of them is a primary")
}

// awaitPromotedHostServing waits until the former replica alone has the virtual IP beside the old primary.
func (p *databasePair) awaitPromotedHostServing() {
	p.awaitTwoPrimariesReported()
	p.repeatUntil(p.replica, "saru status || true", fmt.Sprintf("%s@%s has share 1", p.replica, databaseHosts[p.replica]))
	p.assertNoAddress(p.primary)
	p.awaitCommits("c1", "c2")
}

func TestDatabaseScriptsRefuseToLoseCommits(t *testing.T) {
	p := newDatabasePair(t, "d1", "d2")
	p.runSections("By hand")
	p.startClients()
	refuse := func(host, command, reason string) {
		p.RunStep(step{Host: host, Command: "! " + command, WantOutput: reason})
	}
	p.assertNoPromotion("both scripts on the primary", func() {
		refuse("d1", "become-primary", "recovery is not in progress")
		refuse("d1", "become-replica d2", "server is in hot standby mode")
	})
	p.assertNoLoss("a rebuild of the newer host, and a promotion after half a rebuild", func() {
		p.mustRun("d2", "become-primary")
		p.awaitTwoPrimariesReported()
		p.follow("Two primaries")
		p.awaitCommits("c1", "c2")
		refuse("d2", "become-replica d1", "newest data")
		p.mustRun("d2", "systemctl stop ssh")
		refuse("d1", "become-replica d2", "Connection refused")
		refuse("d1", "become-primary", "may lack commits")
		p.mustRun("d2", "systemctl start ssh")
		p.follow("The old primary's return")
	})
	p.assertNoPromotion("a rebuild after a lost terminal has ended the copy", func() {
		const hangUp = `until [ -e /var/lib/postgresql/15/new/base ]; do sleep 0.01; done; kill -HUP $(pgrep -x pg_basebackup)`
		p.mustRun("d1", "become-replica d2 & "+hangUp+"; ! wait $!")
		p.mustRun("d1", "become-replica d2")
	})
}

// newPromotingPair returns the pair of the guide of saru 0.5.0.
func newPromotingPair(t *testing.T) *databasePair {
	p := newDatabasePair(t, "d1", "d2")
	p.mustRun("d1", "./promoting.sh")
	p.mustRun("d2", "./promoting.sh")
	p.mustRun("d1", "systemctl enable --now saru.target")
	p.repeatUntil("d1", "saru status || true", "d1@10.9.0.2 has share 1")
	p.mustRun("d1", "saru push --start")
	p.repeatUntil("d1", "saru health", "standby: d2")
	p.startClients()
	return p
}

// The old files still do what they did. This also shows that the judge notices a loss.
func TestPromotingNotifyScriptLosesCommitsInAnUpgrade(t *testing.T) {
	p := newPromotingPair(t)
	lost, _ := p.judge("upgrade of saru", p.upgradeSaru)
	if !p.isPrimary("d2") || lost == 0 {
		t.Errorf("%d commits are lost, and d2 is a primary: %t; want a loss and a promotion", lost, p.isPrimary("d2"))
	}
}

func TestPromotingPairChangesOverWithoutLoss(t *testing.T) {
	p := newPromotingPair(t)
	p.assertNoPromotion("changeover", func() {
		// No command may leave the virtual IP on the replica, where clients cannot write.
		for _, st := range readSteps(t, p.page, "Promoting from a notify script") {
			p.RunStep(st)
			p.awaitCommits("c1", "c2")
		}
		p.runSections("By hand")
	})
	p.assertNoPromotion("upgrade of saru", p.upgradeSaru)
}
