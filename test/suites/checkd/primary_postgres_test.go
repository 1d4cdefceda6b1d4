package checkd

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/vishvananda/netlink"

	"saru/internal/seal"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// runAsPostgres runs a script in the folder of the databases. Its function "start N" starts the
// server in the folder N, at 10.9.0.N.
func runAsPostgres(dir, script string) error {
	cmd := exec.Command("setpriv", "--reuid", "postgres", "--regid", "postgres", "--clear-groups", "sh", "-ec", `
		PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -1):$PATH
		start() { mkdir -p $1.run; pg_ctl start -D $1 -l $1.log -o "-h 10.9.0.$1 -k $PWD/$1.run -c fsync=off -c max_connections=10" || { cat $1.log; false; }; }
		`+script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return nil
}

// takeAllSlots opens sessions until PostgreSQL has refused them for so long that no check can
// have held a slot all the time.
func takeAllSlots(t *testing.T, url string) (closeSessions func()) {
	var sessions []*pgconn.PgConn
	for refusals := 0; refusals < 20; {
		if conn, err := pgconn.Connect(t.Context(), url); err == nil {
			sessions = append(sessions, conn)
		} else {
			refusals++
		}
	}
	return func() {
		for _, conn := range sessions {
			conn.Close(t.Context())
		}
	}
}

// Two directors run the manual's example, and a primary streams to its replica.
func TestDirectorsFollowThePrimaryOfPostgreSQL(t *testing.T) {
	need.Packages(t, "postgresql")
	need.Long(t)
	need.Target(t, "test-checks")
	need.RealTime(t, "peers time out")
	if !testnet.RunInOwnNamespace(t) {
		return
	}
	testnet.LinkUp(t, new(netlink.Handle), "lo", "10.9.0.2/32", "10.9.0.3/32", "10.9.0.21/32", "10.9.0.22/32")
	a := newDirector(t)
	b := &director{T: t, dir: a.path("b"), port: a.port}
	data, err := os.MkdirTemp("", "postgres")
	a.must(err)
	t.Cleanup(func() { os.RemoveAll(data) })
	a.must(os.Chmod(data, 0o777))
	postgres := func(script string) { t.Helper(); a.must(runAsPostgres(data, script)) }
	t.Cleanup(func() { postgres("for n in 21 22; do pg_ctl stop -m immediate -D $n || true; done") })
	postgres(`initdb --no-sync --no-locale -D 21
		echo 'host all all 10.9.0.0/24 scram-sha-256' >>21/pg_hba.conf
		start 21
		psql -h $PWD/21.run -c "CREATE USER checkd PASSWORD 'sesame'"
		pg_basebackup -h $PWD/21.run -D 22 -R -c fast --no-sync
		start 22`)

	manual, err := os.ReadFile("../../../docs/checks.md")
	a.must(err)
	example := regexp.MustCompile("(?s)## A database with one primary.*?```toml\n(.*?)\\[timeouts]").FindSubmatch(manual)[1]
	a.write("checkd.password", "sesame\n")
	key := seal.NewKey()
	for i, d := range []*director{a, b} {
		d.write("key", key)
		d.write("c.toml", fmt.Sprintf(`control = { socket = 'DIR/c.sock', metrics = '' }
cluster = { node = '%c', listen = '10.9.0.%d:PORT', peers = ['10.9.0.2', '10.9.0.3'], key_file = 'DIR/key' }
%s`, 'a'+i, i+2, strings.ReplaceAll(string(example), "/etc/saru", a.dir)))
		d.must(d.start())
	}
	awaitTables := func(table string) {
		t.Helper()
		a.awaitTable(table)
		b.awaitTable(table)
	}
	awaitHealthy := func() {
		t.Helper()
		testnet.Await(t, "no problem", func() bool { return a.status().Problems == nil && b.status().Problems == nil })
		a.run("health", 0, "1 standby")
		b.run("health", 0, "1 standby")
	}
	awaitTables("0: 21=1")
	awaitHealthy()
	t.Log(a.run("status", 0, "no row"))
	a.expectProbePasses("10.9.0.21:5432; standbys: 10.9.0.22:5432")

	closeSessions := takeAllSlots(t, "postgres://checkd:sesame@10.9.0.21/postgres")
	a.expectOneProblem("SQLSTATE 53300")
	a.expectTable("0: 21=1")
	b.expectTable("0: 21=1")
	closeSessions()
	awaitHealthy()

	postgres("pg_ctl stop -D 21; pg_ctl promote -D 22")
	promotedAt := time.Now()
	awaitTables("0: 22=1")
	t.Logf("the clients moved %v after the promotion", time.Since(promotedAt))
	awaitHealthy()

	// The old primary returns as it was, and then a director reboots.
	postgres("start 21")
	a.expectOneProblem("10.9.0.22:5432 keeps the clients")
	b.stop()
	b = &director{T: t, dir: b.dir, port: b.port}
	b.must(os.Remove(b.path("c.state.json")))
	b.must(b.start())
	b.expectTable("0: 22=1")

	postgres("pg_ctl stop -m immediate -D 22")
	awaitTables("0: 22=0")
	a.stop()
	b.awaitMoreRuns()
	b.expectTable("0: 22=0")
	b.run("health", 2, "10.9.0.21:5432 gets no clients")
	a.must(a.start())

	postgres(`start 22; pg_ctl stop -D 21; rm -r 21
		pg_basebackup -h $PWD/22.run -D 21 -R -c fast --no-sync
		start 21`)
	awaitTables("0: 22=1")
	awaitHealthy()
	postgres("pg_ctl stop -m immediate -D 22; pg_ctl promote -D 21")
	awaitTables("0: 21=1")
}
