package checker

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"time"
)

var errNoRow = errors.New("the result has no row")

// cancelWithin is the time for ending a query on the server after the run. A server that waits
// for a lock does not notice that its client has gone, so checks would use up its connections.
const cancelWithin = time.Second

// dialToCancel is the dialFunc for ending a query. It works after the run's deadline, and
// after the run was canceled.
func (s *session) dialToCancel(context.Context, string, string) (net.Conn, error) {
	deadline := time.Now().Add(cancelWithin)
	conn, err := s.open(context.WithoutCancel(s.ctx), s.Probe, "tcp", s.Probe.Target.Port(), deadline)
	if err != nil {
		return nil, err
	}
	time.AfterFunc(time.Until(deadline), func() { conn.Close() }) // drivers set deadlines of their own
	return &boundedConn{conn, maxAnswer}, nil
}

// A databaseConn is the connection of a driver. It keeps what drivers do not reveal.
type databaseConn struct {
	net.Conn
	// greeting has the first bytes from the server, as many as its capacity allows.
	greeting []byte
	// exhausted says that the server has sent more than a check reads.
	exhausted bool
}

// through returns a dialFunc that makes c the connection that dial returns.
func (c *databaseConn) through(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		c.Conn = conn
		return c, nil
	}
}

func (c *databaseConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.greeting = append(c.greeting, b[:min(n, cap(c.greeting)-len(c.greeting))]...)
	c.exhausted = c.exhausted || errors.Is(err, errTooLong)
	return n, err
}

// login uses a driver without database/sql, which would repeat a failed attempt. The driver
// gets no deadline: dialerUntil closes its connection.
func (s *session) login(connector driver.Connector) (driver.Conn, error) {
	s.step = "login"
	return connector.Connect(context.Background())
}

// query reads the whole result, since an error may follow the first row. A result that is
// too long for that passes.
func (s *session) query(conn driver.Conn, transport *databaseConn, query string) error {
	s.step = "query"
	rows, err := conn.(driver.QueryerContext).QueryContext(context.Background(), query, nil)
	if err != nil {
		return err
	}
	row := make([]driver.Value, len(rows.Columns()))
	err = rows.Next(row)
	hasRow := err == nil
	for err == nil {
		err = rows.Next(row)
	}
	if err == io.EOF {
		err = nil
	}
	err = cmp.Or(err, rows.Close()) // Close reads the further results of a procedure
	return judgeResult(hasRow, transport.exhausted, err)
}

// judgeResult returns nil if a query's result passes. The error is the one that ended the reading.
func judgeResult(hasRow, tooLong bool, err error) error {
	switch {
	case !hasRow:
		return cmp.Or(err, errNoRow)
	case tooLong:
		return nil
	}
	return err
}
