package guides

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"saru/test/lib/machinelab"
	"saru/test/lib/need"
)

const databaseGuide = "docs/guide-database.md"

var (
	databaseHosts = map[string]string{"d1": "10.9.0.2", "d2": "10.9.0.3", "w1": "10.9.0.4"}
	// A split leaves c1 with the primary, and c2 with the replica.
	databaseClients = map[string]string{"c1": "10.9.0.11", "c2": "10.9.0.12"}
)

// A databasePair is two machines with PostgreSQL, and clients that write through their virtual IP.
type databasePair struct {
	*site
	// primary and replica are the hosts that had these roles when the pair was last sound.
	primary, replica string
	ledger           ledger
	// wasSplit is set if the present event has cut the primary and c1 off from the others.
	wasSplit bool
	// table has a line for each event.
	table []string
}

// newDatabasePair boots machines on which PostgreSQL, Patroni, etcd and saru have just been installed.
func newDatabasePair(t *testing.T, machines ...string) *databasePair {
	need.Long(t)
	need.Root(t)
	need.Prepared(t, "package-for-guides")
	need.Prepared(t, "root-bookworm-database")
	need.Target(t, "test-guides")
	p := &databasePair{site: newSiteOnAnyKernel(t, databaseGuide), primary: "d1", replica: "d2"}
	sh(t, p.Home, `cp "$1" .`, repoPath(t, "test/suites/guides/testdata/promoting.sh"))
	p.KeepFiles()
	p.Add("router", "10.9.0.1")
	for name, address := range databaseClients {
		p.Add(name, address)
	}
	for name, address := range databaseHosts {
		p.Add(name, address).SetGateway("10.9.0.1")
	}
	for _, name := range machines {
		p.Machine(name).BootRoot(machinelab.DebianRoot(t, "bookworm-database"))
	}
	return p
}

// pauseSwitch lets no port pass packets. The ports keep their carrier.
func (p *databasePair) pauseSwitch(d time.Duration) {
	const setPorts = `ip -br link show master eth0 | sed 's/@.*/ state %d/; s/^/link set dev /' | bridge -batch -`
	p.Switch.MustRun(fmt.Sprintf(setPorts, 0))
	time.Sleep(d)
	p.Switch.MustRun(fmt.Sprintf(setPorts, 3))
}

// plugPrimaryInto moves the primary and the client c1 to a bridge. eth1 splits them from the other hosts.
func (p *databasePair) plugPrimaryInto(bridge string) {
	p.wasSplit = true
	p.Switch.MustRun(fmt.Sprintf("ip link set %s-eth0 master %s; ip link set c1-eth0 master %[2]s", p.primary, bridge))
}

// follow runs sections of the guide, in which d1 is the primary, on the hosts that have the roles now.
func (p *databasePair) follow(titles ...string) {
	roles := strings.NewReplacer("d1", p.primary, "d2", p.replica, "10.9.0.2", databaseHosts[p.primary], "10.9.0.3", databaseHosts[p.replica])
	for _, st := range readSteps(p.T, p.page, titles...) {
		st.Host = roles.Replace(st.Host)
		st.Command = roles.Replace(st.Command)
		st.WantOutput = roles.Replace(st.WantOutput)
		p.Follow(st)
	}
}

// listStepsBefore returns a host's steps of a section, up to the first step that has the given text.
func (p *databasePair) listStepsBefore(host, section, end string) []step {
	steps := readSteps(p.T, p.page, section)
	steps = steps[:slices.IndexFunc(steps, func(st step) bool { return strings.Contains(st.Command, end) })]
	return slices.DeleteFunc(steps, func(st step) bool { return st.Host != host || st.Command == machinelab.InstallCommand })
}

// installNewMachine boots a dead host with a new disk, and repeats the steps of listStepsBefore there.
func (p *databasePair) installNewMachine(name, section, end string) {
	must(p.T, os.RemoveAll(filepath.Join(p.Home, "disks", name)))
	p.Machine(name).PowerOn()
	for _, st := range p.listStepsBefore(name, section, end) {
		p.RunStep(st)
	}
	p.mustRun(name, admitShop)
}

// assertNoAddress requires that a host stays without the virtual IP for longer than a start takes.
func (p *databasePair) assertNoAddress(name string) {
	p.mustRun(name, "for _ in $(seq 100); do if ip -o address | grep "+vip+"; then exit 1; fi; sleep 0.1; done")
}

// upgradeSaru runs the manual's commands for three active directors on the pair.
func (p *databasePair) upgradeSaru() {
	for _, st := range readSteps(p.T, "docs/installing.md", "Upgrading") {
		st.WantOutput = strings.TrimSuffix(st.WantOutput, ": 3 of 3 directors serve")
		if st.Host != "d3" {
			p.RunStep(st)
		}
	}
}

func asPostgres(statement string) string {
	return "cd /; runuser -u postgres -- psql -XAtc " + quoteForShell(statement)
}

func (p *databasePair) isPrimary(name string) bool {
	out, _ := p.Machine(name).Run(asPostgres("SELECT pg_is_in_recovery()"))
	return out == "f"
}

// admitShop lets the clients log in after the next reload.
const admitShop = "echo 'host all shop samenet scram-sha-256' >>/etc/postgresql/15/main/pg_hba.conf"

// startClients makes the application's table, and lets the clients write until the test ends.
func (p *databasePair) startClients() {
	p.mustRun("d1", asPostgres("CREATE USER shop PASSWORD 'shop'; CREATE TABLE orders (id bigint); GRANT ALL ON orders TO shop"))
	p.runOnPair(admitShop + "; " + asPostgres("SELECT pg_reload_conf()"))
	var writers sync.WaitGroup
	for name := range databaseClients {
		from := p.Machine(name)
		writers.Go(func() { p.ledger.write(p.Context(), name, from) })
	}
	p.Cleanup(func() {
		writers.Wait()
		p.Logf("\n| event | commits acknowledged | lost | hidden | longest pause | from the promotion to the next commit |\n%s", strings.Join(p.table, "\n"))
	})
	p.awaitCommits("c1", "c2")
}

// awaitCommits waits until each of the clients has a further commit.
func (p *databasePair) awaitCommits(clients ...string) {
	start := time.Now()
	for _, name := range clients {
		p.Await("a commit", func() error {
			if !slices.ContainsFunc(p.ledger.listSince(start), func(c commit) bool { return c.client == name }) {
				return fmt.Errorf("%s has none", name)
			}
			return nil
		})
	}
}

// awaitSound waits until one primary replicates synchronously and has the virtual IP, and notes the roles.
func (p *databasePair) awaitSound() {
	p.Await("a sound pair", func() error {
		if p.isPrimary(p.replica) && !p.isPrimary(p.primary) {
			p.primary, p.replica = p.replica, p.primary
		}
		out, err := p.Machine(p.primary).Run(asPostgres("SELECT FROM pg_stat_replication WHERE sync_state = 'sync'") + " -P tuples_only=off; saru health")
		want := fmt.Sprintf("(1 row)\nhealthy: %s@%s has share 1; standby: %s", p.primary, databaseHosts[p.primary], p.replica)
		if err != nil || !strings.Contains(out, want) {
			return fmt.Errorf("%s says %q, want %q", p.primary, out, want)
		}
		return nil
	})
}

// readPromotionTime returns when the primary began its timeline, which is just before it accepts writes.
func (p *databasePair) readPromotionTime() time.Time {
	command := asPostgres("SHOW data_directory") + ` | xargs -I DIR find DIR/pg_wal -maxdepth 1 -name '*.history' -printf '%T@\n' | sort | tail -n 1`
	seconds, err := strconv.ParseFloat(p.mustRun(p.primary, command), 64)
	must(p.T, err)
	return time.UnixMilli(int64(seconds * 1000))
}

// judge lets an event happen, adds its line to the table, and returns how many of all commits so far are lost,
// and how often a client missed one during the event. In a split nothing can tell c1's side of new commits.
func (p *databasePair) judge(event string, happen func()) (lost, hidden int) {
	p.Logf("event: %s", event)
	start := time.Now()
	oldPrimary := p.primary
	p.wasSplit = false
	happen()
	p.awaitCommits("c1", "c2")
	hidden = len(slices.DeleteFunc(p.ledger.takeOutdatedReads(), func(c commit) bool { return p.wasSplit && c.client == "c1" }))
	commits := p.ledger.listSince(start)
	lost, err := countLost(p.Context(), p.Machine("c2"), p.ledger.listSince(time.Time{}))
	must(p.T, err)
	resumed := "-"
	if p.primary != oldPrimary {
		promoted := p.readPromotionTime()
		resumed = fmt.Sprintf("%.1f s", p.ledger.listSince(promoted)[0].at.Sub(promoted).Seconds())
	}
	p.table = append(p.table, fmt.Sprintf("| %s | %d | %d | %d | %.1f s | %s |", event, len(commits), lost, hidden, findLongestPause(start, commits).Seconds(), resumed))
	return lost, hidden
}

// assertNoLoss requires that the pair becomes sound after an event, and has every commit.
func (p *databasePair) assertNoLoss(event string, happen func()) {
	p.Helper()
	if lost, hidden := p.judge(event, func() { happen(); p.awaitSound() }); lost+hidden > 0 {
		p.Fatalf("%s: %d acknowledged commits are lost, and clients missed one %d times", event, lost, hidden)
	}
}

// assertNoPromotion also requires that the hosts have kept their roles.
func (p *databasePair) assertNoPromotion(event string, happen func()) {
	p.Helper()
	before := p.primary
	p.assertNoLoss(event, happen)
	if p.primary != before {
		p.Fatalf("%s: %s was promoted", event, p.primary)
	}
}
