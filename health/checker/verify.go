package checker

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"saru/internal/check/checkspec"
)

// An unverifiedError says why a check has kept its secret from a server. It is no failure of the
// server, which has worked as far as the check went.
type unverifiedError struct{ reason string }

func (e unverifiedError) Error() string { return e.reason }

// verifiesByDefault looks at the session's own check, because a reload that adds or removes
// verify = false keeps the check's ID, and so its compiled form.
func (s *session) verifiesByDefault() bool {
	return s.maySendSecretOverTLS && !s.tls.RequiresVerification() && !checkspec.TLSOf(s.Probe.Check).WaivesVerification()
}

// addDefaultVerification makes the handshakes of a configuration that accepts any server end with
// an unverifiedError, unless the server is the right one. The handshake still offers old versions
// and ciphers, so that a server which has no other can be told from a broken one.
func (s *session) addDefaultVerification(config *tls.Config) error {
	roots, name := config.RootCAs, config.ServerName
	if roots == nil {
		var err error
		// Without any authority, the empty pool verifies nobody.
		if roots, err = systemCACache.get(certificateCacheMaxAge, readSystemCAs); err != nil && !errors.Is(err, errNoSystemCAs) {
			return err
		}
	}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if state.Version < tls.VersionTLS12 {
			return unverifiedError{fmt.Sprintf("the server offers only %s", tls.VersionName(state.Version))}
		}
		if slices.ContainsFunc(tls.InsecureCipherSuites(), func(suite *tls.CipherSuite) bool { return suite.ID == state.CipherSuite }) {
			return unverifiedError{fmt.Sprintf("the server chooses the weak cipher %s, which verify = true would not offer", tls.CipherSuiteName(state.CipherSuite))}
		}
		if err := verifyChain(state.PeerCertificates, roots, name); err != nil {
			return unverifiedError{err.Error()}
		}
		s.isServerVerified.Store(true)
		return nil
	}
	return nil
}

// verifyChain judges a server's chain, which is never empty, as package tls would.
func verifyChain(chain []*x509.Certificate, roots *x509.CertPool, name string) error {
	options := x509.VerifyOptions{Roots: roots, DNSName: name, Intermediates: x509.NewCertPool()}
	for _, certificate := range chain[1:] {
		options.Intermediates.AddCert(certificate)
	}
	_, err := chain[0].Verify(options)
	return err
}
