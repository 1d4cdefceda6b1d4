package checker

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"

	"saru/health"
)

// MySQL and MariaDB ban a host after max_connect_errors unfinished handshakes in a row, until
// somebody flushes their host cache. This file keeps failing checks from being counted.

// withResetUntilGreeting returns a connectFunc whose connections end with a reset unless the
// server has sent something. A stalled server that accepts such a connection later cannot learn
// the peer's address, and so blames nobody.
func withResetUntilGreeting(open connectFunc) connectFunc {
	return func(ctx context.Context, p *health.TargetCheck, network string, port uint16, deadline time.Time) (net.Conn, error) {
		conn, err := open(ctx, p, network, port, deadline)
		if file, is := conn.(fileConn); is {
			file.setResetOnClose(true)
			conn = &greetingAwaitingConn{fileConn: file}
		}
		return conn, err
	}
}

// A greetingAwaitingConn returns to an orderly close when its first data arrives.
type greetingAwaitingConn struct {
	fileConn
	isGreeted atomic.Bool
}

func (c *greetingAwaitingConn) Read(b []byte) (int, error) {
	n, err := c.fileConn.Read(b)
	if n > 0 && !c.isGreeted.Swap(true) {
		c.setResetOnClose(false)
	}
	return n, err
}

// mysqlPlaceholderUser is the name that a server gets if its TLS is refused. It explains the
// denied login in the server's log.
const mysqlPlaceholderUser = "checkd-refuses-your-tls"

// A mysqlTLSGuard enforces a check's TLS settings without breaking the handshake off. The login
// begins with a placeholder, and gets the credentials only once the server's TLS is accepted.
// Any other server denies the placeholder, which does not count towards a ban.
type mysqlTLSGuard struct {
	// refusal is why the server is not trusted, or nil.
	refusal error
}

// prepareLogin changes the driver's configuration of one connection.
func (g *mysqlTLSGuard) prepareLogin(_ context.Context, c *mysql.Config) error {
	trusted := c.Clone()
	c.User, c.Passwd = mysqlPlaceholderUser, ""
	// The driver announces before the TLS handshake whether it will name a database.
	if c.DBName != "" {
		c.DBName = mysqlPlaceholderUser
	}
	c.AllowFallbackToPlaintext = true
	g.refusal = mysql.ErrNoTLS
	c.TLS.InsecureSkipVerify = true
	c.TLS.VerifyConnection = func(state tls.ConnectionState) error {
		g.refusal = verifyConnection(trusted.TLS, state)
		if g.refusal == nil {
			c.User, c.Passwd = trusted.User, trusted.Passwd
			c.DBName = trusted.DBName
		}
		return nil
	}
	// A server that has been accepted must not present another certificate.
	c.TLS.Renegotiation = tls.RenegotiateNever
	c.TLS.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if g.refusal != nil || trusted.TLS.GetClientCertificate == nil {
			return new(tls.Certificate), nil
		}
		return trusted.TLS.GetClientCertificate(request)
	}
	return nil
}

// verifyConnection judges a server as package tls would with the configuration c.
func verifyConnection(c *tls.Config, state tls.ConnectionState) error {
	if c.VerifyConnection != nil {
		return c.VerifyConnection(state)
	}
	if c.InsecureSkipVerify {
		return nil
	}
	return verifyChain(state.PeerCertificates, c.RootCAs, c.ServerName)
}
