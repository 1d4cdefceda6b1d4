package checker

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"saru/health"
	"saru/internal/base/input"
)

// certificateCacheMaxAge is how soon a renewed certificate file takes effect.
const certificateCacheMaxAge = time.Minute

const stepTLSHandshake = "TLS handshake"

// tlsSettings caches the files of a check's TLS settings.
type tlsSettings struct {
	health.TLS
	config fileCache[*tls.Config]
}

func newTLSSettings(t *health.TLS) *tlsSettings {
	return &tlsSettings{TLS: *cmp.Or(t, &health.TLS{})}
}

func (t *tlsSettings) currentConfig() (*tls.Config, error) {
	config, err := t.config.get(certificateCacheMaxAge, t.loadConfig)
	if err != nil {
		return nil, err
	}
	config = config.Clone()
	if t.RequiresVerification() && t.CA == "" {
		config.RootCAs, err = systemCACache.get(certificateCacheMaxAge, readSystemCAs)
	}
	return config, err
}

// loadConfig reads the certificate files and builds the TLS configuration. It sets up no
// session cache, because a resumed session would not show the server's certificate.
func (t *tlsSettings) loadConfig() (*tls.Config, error) {
	// Some servers renegotiate to ask for a client's certificate on certain paths.
	c := &tls.Config{InsecureSkipVerify: !t.RequiresVerification(), Renegotiation: tls.RenegotiateFreelyAsClient}
	if t.ALPN != "" {
		c.NextProtos = []string{t.ALPN}
	}
	// Without verify = true a check only asks whether the server works, so it accepts old TLS
	// versions and ciphers too. addDefaultVerification protects its secrets.
	if !t.RequiresVerification() {
		c.MinVersion = tls.VersionTLS10
		c.CurvePreferences = []tls.CurveID{tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521}
		for _, suite := range append(tls.CipherSuites(), tls.InsecureCipherSuites()...) {
			c.CipherSuites = append(c.CipherSuites, suite.ID)
		}
	}
	if t.CA != "" {
		text, err := readPEM(t.CA)
		if err != nil {
			return nil, fmt.Errorf("ca_file: %w", err)
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("ca_file %s holds no certificate in PEM form", t.CA)
		}
	}
	if t.Cert != "" {
		cert, certErr := readPEM(t.Cert)
		key, keyErr := readPEM(t.Key)
		pair, err := tls.X509KeyPair(cert, key)
		if err := cmp.Or(certErr, keyErr, err); err != nil {
			return nil, fmt.Errorf("cert_file and key_file: %w", err)
		}
		// Package tls would withhold the certificate unless the server names its direct issuer.
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return c, nil
}

// readPEM drops a byte order mark, behind which package pem finds no block.
func readPEM(path string) ([]byte, error) {
	text, err := input.ReadFile(path, input.MaxFileSize)
	return bytes.TrimPrefix(text, []byte("\ufeff")), err
}

// tlsConfig returns the configuration for a server that is called host, if it has a name.
func (s *session) tlsConfig(host string) (*tls.Config, error) {
	config, err := s.tls.currentConfig()
	if err != nil {
		return nil, err
	}
	config.ServerName = cmp.Or(s.tls.Name, host, s.Probe.Target.Addr().WithZone("").String())
	if s.verifiesByDefault() {
		err = s.addDefaultVerification(config)
	}
	return config, err
}

// dialTCP connects to the target, with TLS if secure is set.
func (s *session) dialTCP(secure bool, host string) (net.Conn, error) {
	conn, err := s.dial("tcp")
	if err != nil || !secure {
		return conn, err
	}
	return s.handshakeTLS(conn, host)
}

func (s *session) handshakeTLS(conn net.Conn, host string) (net.Conn, error) {
	s.currentStep = stepTLSHandshake
	config, err := s.tlsConfig(host)
	if err != nil {
		return nil, err
	}
	return s.handshakeTLSWithConfig(conn, config)
}

func (s *session) handshakeTLSWithConfig(conn net.Conn, config *tls.Config) (net.Conn, error) {
	s.currentStep = stepTLSHandshake
	secure := tls.Client(conn, config)
	// Servers log a missing close_notify, so the TLS connection is closed too.
	s.addCleanup(func() { secure.Close() })
	switch err := secure.Handshake(); {
	// The type of TLS alerts is not exported, so the text is compared.
	case err != nil && strings.HasSuffix(err.Error(), "tls: handshake failure"):
		return nil, fmt.Errorf("%w; the server may need a client's certificate, or have an RSA-PSS or brainpool key, which checkd cannot use", err)
	case err != nil:
		return nil, err
	case s.tls.ALPN == alpnHTTP2 && secure.ConnectionState().NegotiatedProtocol != alpnHTTP2:
		return nil, errors.New("the server does not offer HTTP/2")
	}
	return secure, nil
}

// startTLS protects a stream after the server has agreed to STARTTLS. What the server sent
// behind its agreement is not protected, and must not pass for answers to later commands (RFC
// 3207, section 4.2). If such data has not been read yet, it fails the handshake.
func (s *session) startTLS(plain *textStream, config *tls.Config) (*textStream, error) {
	if plain.Buffered() > 0 {
		return nil, errors.New("the server sent data before the TLS handshake")
	}
	conn, err := s.handshakeTLSWithConfig(plain.conn.Conn, config)
	if err != nil {
		return nil, err
	}
	return s.newStream(conn), nil
}

// negotiateStartTLS sends a command such as STARTTLS, and switches the stream to TLS if the
// reply begins with want.
func (s *session) negotiateStartTLS(plain *textStream, command, want string) (*textStream, error) {
	s.currentStep = command
	config, err := s.tlsConfig("")
	if err == nil {
		err = plain.requireReply(command, want)
	}
	if err != nil {
		return nil, err
	}
	return s.startTLS(plain, config)
}

// A server may ask for a renegotiation and send its answer without waiting for it
// (RFC 5246, section 6.2.1). Package tls then gives up the connection. Such a server does
// not depend on the renegotiation, so an HTTP check tries again and declines it.

// isLocalTLSAlert reports whether err is an alert that package tls sent. Their type is not exported.
func isLocalTLSAlert(err error, text string) bool {
	return err != nil && strings.HasSuffix(err.Error(), "local error: tls: "+text)
}

func (s *session) isDataDuringTLSRenegotiation(err error) bool {
	return s.currentStep != stepTLSHandshake && isLocalTLSAlert(err, "unexpected message")
}

func (s *session) handshakeWithoutRenegotiation(conn net.Conn, host string) (net.Conn, error) {
	config, err := s.tlsConfig(host)
	if err != nil {
		return nil, err
	}
	config.Renegotiation = tls.RenegotiateNever
	conn, err = s.handshakeTLSWithConfig(conn, config)
	return noRenegotiationConn{conn}, err
}

// A noRenegotiationConn reads on after it has declined a renegotiation. That alert is only a warning.
type noRenegotiationConn struct{ net.Conn }

func (c noRenegotiationConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); n > 0 || !isLocalTLSAlert(err, "no renegotiation") {
			return n, err
		}
	}
}
