package checker

import (
	"crypto/tls"
	"net"
	"strings"
)

// A server may ask for a renegotiation and send its answer without waiting for it
// (RFC 5246, section 6.2.1). Package tls then gives up the connection. Such a server does
// not depend on the renegotiation, so an HTTP check tries again and declines it.

// isOwnAlert reports whether err is an alert that package tls sent. Their type is not exported.
func isOwnAlert(err error, text string) bool {
	return err != nil && strings.HasSuffix(err.Error(), "local error: tls: "+text)
}

func (s *session) answeredDuringRenegotiation(err error) bool {
	return s.step != stepHandshake && isOwnAlert(err, "unexpected message")
}

func (s *session) handshakeWithoutRenegotiation(conn net.Conn, host string) (net.Conn, error) {
	config, err := s.tlsConfig(host)
	if err != nil {
		return nil, err
	}
	config.Renegotiation = tls.RenegotiateNever
	conn, err = s.handshakeWith(conn, config)
	return decliningConn{conn}, err
}

// A decliningConn reads on after it has declined a renegotiation. That alert is only a warning.
type decliningConn struct{ net.Conn }

func (c decliningConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); n > 0 || !isOwnAlert(err, "no renegotiation") {
			return n, err
		}
	}
}
