package checker

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"saru/health"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// database returns a function that makes checks with the right login.
func database(kind, port string) func(query string) *health.TargetCheck {
	return func(query string) *health.TargetCheck {
		return newCheck(kind, port, &health.SQL{User: "ann", Password: password, Database: "shop", Query: query})
	}
}

// testDatabase needs a server that has the expired certificate.
func testDatabase(t *testing.T, query func(string) *health.TargetCheck) {
	login := func(change func(*health.SQL)) *health.TargetCheck {
		p := query("")
		change(p.Check.Protocol.(*health.SQL))
		return p
	}
	expectPass(t, login(func(p *health.SQL) { p.TLS = anyCertificate() }))
	expectOutcome(t, login(func(p *health.SQL) { p.TLS = &health.TLS{} }), Inconclusive, "not verified")
	expectPass(t, login(func(p *health.SQL) { p.Password, p.PasswordFile = "", secretFile(t, password) }))
	expectFailure(t, login(func(p *health.SQL) { p.TLS = verifyingTLS("expired") }), "has expired")
	expectFailure(t, login(func(p *health.SQL) { p.Password = wrongPassword }), "^login.*password")
	expectFailure(t, login(func(p *health.SQL) { p.Database = "missing" }), "^login.*missing")
	expectFailure(t, query("SELECT 1 WHERE false"), "no row")
	expectFailure(t, query("SELECT * FROM missing"), "^query.*missing")
}

func TestMySQLWithMariaDB(t *testing.T) {
	need.Packages(t, "mariadb-server")
	newLargeSite(t)
	const options = " --no-defaults --user=root --datadir=/run/data --innodb-lock-wait-timeout=3600 --innodb-log-file-size=8M --skip-name-resolve"
	query := database("mysql", ":3306")
	mariadb := serve(t, query("SELECT 1"), "mariadb-install-db --no-defaults --datadir=/run/data --innodb-log-file-size=8M >/dev/null; exec mariadbd"+options+
		" --socket=/run/socket --init-file=$PWD/mariadb.sql --ssl-cert=$PWD/expired.pem")
	testDatabase(t, query)
	expectPass(t, query("SELECT REPEAT('x', 10000) FROM seq_1_to_1000"))
	expectFailure(t, query("SELECT SLEEP(600)"), timeoutCause)
	testMySQLQueries(t, query)
	mariadb.testHangAndDeath()

	serve(t, query("SELECT 1"), "exec mariadbd"+options+" --socket=/run/socket --skip-ssl --max-connections=10")
	expectFailure(t, newCheck("mysql", ":3306", &health.SQL{User: "ann", TLS: &health.TLS{}}), "TLS")

	for range 20 {
		conn, err := net.Dial("tcp", "127.0.0.1:3306")
		must(t, err)
		defer conn.Close()
		// The first byte shows that the server has counted or refused the connection.
		_, err = conn.Read(make([]byte, 1))
		must(t, err)
	}
	if r := expectFailure(t, query("SELECT 1"), "Too many connections"); !r.ServerIsFull {
		t.Error("the refusal is not taken for that of a full server")
	}
}

func TestSQLWithPostgreSQL(t *testing.T) {
	need.Packages(t, "postgresql")
	newLargeSite(t)
	query := database("pgsql", "[::1]:5432")
	postgres := serve(t, query("SELECT 1"), `
		as="setpriv --reuid postgres --regid postgres --clear-groups $(ls -d /usr/lib/postgresql/*/bin | tail -1)"
		export PGDATA=/run/data
		tail -1 ftp.passwords >password
		$as/initdb --no-sync --no-locale -U ann -A scram-sha-256 --pwfile password
		echo CREATE DATABASE shop | $as/postgres --single postgres
		for file in crt key; do install -o postgres -m 600 expired.pem $PGDATA/server.$file; done
		printf 'ssl = on\ndynamic_shared_memory_type = sysv\n' >>$PGDATA/postgresql.conf
		exec $as/postgres -h ::1 -k /run`)
	testDatabase(t, query)
	expectPass(t, query("SELECT repeat('x', 10000) FROM generate_series(1, 1000)"))
	expectFailure(t, query("SELECT 1 WHERE pg_is_in_recovery()"), "no row")

	expectOutcome(t, withChange(query("SELECT pg_sleep(600)"), func(c *health.Check) { c.Timeout = 2 * time.Second }), Failed, "^query: "+timeoutCause)
	testnet.Await(t, "the blocked query is canceled", func() bool {
		return Run(t.Context(), query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'")).Cause == "query: "+errNoRow.Error()
	})

	testCanceledQuery(t, query("SELECT pg_sleep(600)"), query("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))

	expectPass(t, query("CREATE TABLE beat (n int UNIQUE DEFERRABLE INITIALLY DEFERRED); INSERT INTO beat VALUES (1) RETURNING n"))
	// This query fails only at the commit.
	expectFailure(t, query("INSERT INTO beat VALUES (1) RETURNING n"), "duplicate key")
	expectFailure(t, query("SELECT 1; SELECT * FROM missing"), "missing")
	expectFailure(t, query("SELECT 1 / (2 - n) FROM generate_series(1, 2) AS n"), "division by zero")
	expectPass(t, query("SELECT repeat('x', n * 5000000) FROM generate_series(0, 1) AS n"))
	testPostgresIgnoresTheEnvironment(t, query("SELECT 1"))

	expectPass(t, query("SET ROLE ann; SELECT 1 FROM pg_stat_ssl WHERE pid = pg_backend_pid() AND ssl"))
	expectFailure(t, query("ALTER SYSTEM SET ssl = off"), "no row")
	expectPass(t, query("SELECT pg_reload_conf()"))
	testnet.Await(t, "a check that requires TLS fails", func() bool {
		return strings.Contains(Run(t.Context(), newCheck("pgsql", "[::1]:5432", &health.SQL{User: "ann", TLS: &health.TLS{}})).Cause, "refused TLS")
	})
	postgres.testHangAndDeath()
}

func needOracleDriver(t *testing.T) {
	t.Helper()
	need.Long(t)
	need.BuildTag(t, "oracle", hasOracleDriver)
	need.Target(t, "test-checks")
}

// Without the driver the check names the build tag. With it, the check tries the closed port.
func TestOracleCheckIsInconclusiveOnlyWithoutDriver(t *testing.T) {
	check := database("oracle", ":1521")("")
	if !hasOracleDriver {
		expectOutcome(t, check, Inconclusive, "-tags=oracle")
		return
	}
	needNamespaces(t)
	expectFailure(t, check, "connection refused")
}

// These tests try every kind of check that the build has.
func TestOracleCheckBehavesLikeOtherKinds(t *testing.T) {
	needOracleDriver(t)
	t.Run("proxy protocol", TestEveryCheckKindSendsProxyProtocolHeader)
	t.Run("delayed ACK", TestFinalHandshakeACKIsDelayedOnlyIfClientSendsFirst)
	t.Run("broken servers", TestBrokenServersFailAndLeakNothing)
	t.Run("cancel", TestCancelEndsARun)
	t.Run("passwords", TestPasswordsEchoedByServerAreRedacted)
	t.Run("answered", TestAnsweredIsSetOnlyIfTheServerResponded)
	t.Run("port exhaustion", TestLocalPortExhaustionIsReportedAsShortage)
}

// Debian has no Oracle server. This listener only refuses, with a packet of type 4.
func TestOracleCheckRequestsConfiguredDatabase(t *testing.T) {
	needOracleDriver(t)
	for name, want := range map[string]string{"shop": "(SID=shop)", "/shop": "(SERVICE_NAME=shop)"} {
		listener := listen(t, func(conn net.Conn) {
			for request := bufio.NewReader(conn); ; {
				if text, err := request.ReadString(')'); err != nil || strings.HasSuffix(text, want) {
					break
				}
			}
			const reason = "(DESCRIPTION=(ERR=12505)(ERROR_STACK=(ERROR=(CODE=12505))))"
			conn.Write(append([]byte{0, byte(12 + len(reason)), 0, 0, 4, 0, 0, 0, 0x22, 0, 0, byte(len(reason))}, reason...))
			io.Copy(io.Discard, conn)
		})
		expectFailure(t, newCheck("oracle", listener, &health.SQL{User: "ann", Password: password, Database: name}), "ORA-12505")
	}
	expectOutcome(t, newCheck("oracle", ":1521", &health.SQL{User: "ann", Password: password}), Inconclusive, "database")
}

// The listener answers with a packet of type 5, as a RAC's SCAN listener does.
func TestOracleRedirectsAreLimited(t *testing.T) {
	needOracleDriver(t)
	var asked atomic.Int32
	listener := listen(t, func(conn net.Conn) {
		asked.Add(1)
		conn.Read(make([]byte, 1024))
		address := fmt.Sprintf("(ADDRESS=(PROTOCOL=TCP)(HOST=node2)(PORT=%d))", conn.LocalAddr().(*net.TCPAddr).Port)
		conn.Write(append([]byte{0, byte(10 + len(address)), 0, 0, 5, 0, 0, 0, 0, byte(len(address))}, address...))
		io.Copy(io.Discard, conn)
	})
	expectFailure(t, newCheck("oracle", listener, &health.SQL{User: "ann", Password: password, Database: "/shop"}), "keeps redirecting to node2")
	if n := asked.Load(); n != 4 {
		t.Errorf("the listener was asked %d times", n)
	}
}

// The listeners accept, with a packet of type 2 whose length depends on the server's version. The check
// must go on with the ordinary negotiation. Version 3.0.1 of the driver panics on the shorter packets.
// With 23ai it tries a fast login, which is reported to fail from a process's second connection on.
func TestOracleCheckNegotiatesWithOldAndNewServers(t *testing.T) {
	needOracleDriver(t)
	const (
		acceptPacket, dataPacket = 2, 6
		protocolNegotiation      = 1
		offersFastLogin          = 0x10000000
	)
	for _, server := range []struct {
		name            string
		version, length uint16
		flags           uint32
	}{
		{"11g", 314, 32, 0},
		{"12c", 315, 41, 0},
		{"19c", 318, 45, 0},
		{"23ai", 319, 61, offersFastLogin},
	} {
		accept := make([]byte, 61)
		binary.BigEndian.PutUint16(accept, server.length)
		accept[4] = acceptPacket
		binary.BigEndian.PutUint16(accept[8:], server.version)
		binary.BigEndian.PutUint16(accept[20:], server.length) // the offset of the data, which is empty
		for _, offset := range []int{12, 14, 34, 38} {
			binary.BigEndian.PutUint16(accept[offset:], 8192) // the sizes of data units
		}
		binary.BigEndian.PutUint32(accept[41:], server.flags)
		var negotiates atomic.Bool
		listener := listen(t, func(conn net.Conn) {
			request := bufio.NewReader(conn)
			// The connect descriptor ends where its parentheses are balanced.
			for descriptor := ""; !isWholeOracleDescriptor(descriptor); {
				text, err := request.ReadString(')')
				if err != nil {
					return
				}
				descriptor += text
			}
			conn.Write(accept[:server.length])
			// The message's type follows the packet's header and two bytes of flags.
			next, err := request.Peek(11)
			negotiates.Store(err == nil && next[4] == dataPacket && next[10] == protocolNegotiation)
		})
		r := Run(t.Context(), database("oracle", listener)(""))
		if !negotiates.Load() {
			t.Errorf("%s: the check did not negotiate the protocol, and ended with %q", server.name, r.Cause)
		}
	}
}

func isWholeOracleDescriptor(request string) bool {
	_, rest, found := strings.Cut(request, "(DESCRIPTION=")
	return found && strings.Count(rest, ")") > strings.Count(rest, "(")
}
