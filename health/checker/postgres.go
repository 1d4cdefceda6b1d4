package checker

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"saru/health"
)

// checkPostgres sets no statement_timeout: PgBouncer refuses it at the login, and would pass a
// SET on to other clients. Instead the driver cancels a query that is cut short.
func (s *session) checkPostgres(p *health.SQL) error {
	config, err := s.postgresConfig(p)
	if err != nil {
		return err
	}
	// The driver cancels from a goroutine of its own, and then reads its first connection to the end.
	var loggedIn atomic.Bool
	dial := s.newDriverDialer(s.deadline.Add(queryCancelTimeout))
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if loggedIn.Load() {
			return s.dialToCancelQuery(ctx, network, address)
		}
		return dial(ctx, network, address)
	}
	s.currentStep = "login"
	ctx := s.contextWithDeadline(s.deadline)
	conn, err := pgconn.ConnectConfig(ctx, config)
	// The driver's error has no type. It may be joined with a refusal of the attempt without TLS.
	if err != nil && strings.Contains(err.Error(), "server requested password authentication") {
		return unverifiedError{"it asks for the password in clear; give it scram-sha-256, or set tls in the check"}
	}
	if reply, is := errors.AsType[*pgconn.PgError](err); is {
		return reply
	} else if err != nil {
		// The inner error lacks the names of user and database.
		return cmp.Or(errors.Unwrap(err), err)
	}
	loggedIn.Store(true)
	s.addCleanup(func() {
		conn.Close(ctx)
		select {
		case <-conn.CleanupDone():
		case <-time.After(queryCancelTimeout):
		}
	})
	if p.Query == "" {
		return nil
	}
	s.currentStep = "query"
	results, hasRow := conn.Exec(ctx, p.Query), false
	for !hasRow && results.NextResult() {
		hasRow = results.ResultReader().NextRow()
	}
	// Close reads the rest, where a later statement or the commit may fail.
	err = results.Close()
	_, hugeRow := errors.AsType[*pgproto3.ExceededMaxBodyLenErr](err)
	return queryResultError(hasRow, hugeRow || errors.Is(err, errAnswerTooLong), err)
}

// postgresConfig prefers TLS as libpq does, unless the check requires it.
func (s *session) postgresConfig(p *health.SQL) (*pgconn.Config, error) {
	defaults, err := postgresDefaults()
	if err != nil {
		return nil, localError{err}
	}
	c := defaults.Copy()
	c.Host, c.Port = s.Probe.Target.Addr().String(), s.Probe.Target.Port()
	c.User = p.User
	c.Password = p.Password
	c.Database = p.Database
	c.RuntimeParams, c.MaxProtocolMessageBodyLen = map[string]string{"application_name": "checkd"}, maxBytesReadPerConn
	if p.TLS == nil {
		c.Fallbacks = []*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port}}
		// Without tls no server is verified, so none gets the password itself.
		c.RequireAuth = "!password"
	}
	c.TLSConfig, err = s.tlsConfig("")
	return c, err
}

var postgresDefaults = sync.OnceValues(parsePostgresDefaults)

// parsePostgresDefaults returns a configuration that owes nothing to the environment or the
// home directory. The driver accepts only one that its parser made, and no setting overrides
// PGSERVICE, so the variables are hidden for the moment.
func parsePostgresDefaults() (*pgconn.Config, error) {
	for _, variable := range os.Environ() {
		if name, value, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PG") {
			os.Unsetenv(name)
			defer os.Setenv(name, value)
		}
	}
	return pgconn.ParseConfig("host=unused user=unused passfile=/dev/null sslmode=disable sslrootcert='' sslcert='' sslkey=''")
}
