package checker

import (
	"cmp"
	"crypto/x509"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"saru/health"
	"saru/internal/base/input"
	"saru/internal/check/checkspec"
	"saru/internal/config"
)

// A fileCache holds a value that was read from some files.
type fileCache[T any] struct {
	mu       sync.Mutex
	value    T
	loadedAt time.Time
}

// get calls load if the value is older than maxAge. An error of load is a fault of this
// machine. The error is not cached, so a file that returns takes effect at once.
func (c *fileCache[T]) get(maxAge time.Duration, load func() (T, error)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.loadedAt) >= maxAge {
		value, err := load()
		if err != nil {
			return value, localError{err}
		}
		c.value, c.loadedAt = value, time.Now()
	}
	return c.value, nil
}

const secretCacheMaxAge = time.Second

// withSecretFiles returns a protocolFunc that runs the check with the secrets that its files
// hold at that time. Whenever the secrets change, the check is compiled again, and sessions
// then use the new copy in place of template.
func withSecretFiles(template *compiledCheck, c *health.Check) protocolFunc {
	var (
		current fileCache[*compiledCheck]
		// secrets has the secrets in use by path. The lock of current guards the map.
		secrets map[string]string
	)
	load := func() (*compiledCheck, error) {
		found := map[string]string{}
		filled, err := checkspec.WithSecrets(c, func(path string) (secret string, err error) {
			found[path], err = config.ReadSecret(path)
			return found[path], err
		})
		if err != nil {
			return nil, err
		}
		if maps.Equal(found, secrets) {
			return current.value, nil
		}
		cc := new(*template)
		cc.runProtocol, secrets = cc.compileProtocol(filled), found
		for _, secret := range found {
			cc.secretsToRedact = slices.Concat(cc.secretsToRedact, secretEncodings(secret), splitIntoLongWords(secret))
		}
		cc.secretsToRedact = sortLongestFirst(cc.secretsToRedact)
		return cc, nil
	}
	return func(s *session) error {
		cc, err := current.get(secretCacheMaxAge, load)
		if err != nil {
			return err
		}
		s.compiledCheck = cc
		return cc.runProtocol(s)
	}
}

// systemCACache holds the system's certificate authorities for all checks. Package x509 reads
// the system's store only once in a process, so it would not know a new authority until a
// restart.
var systemCACache fileCache[*x509.CertPool]

// systemCABundlePaths and systemCADirectories are where the system's store lies on Debian,
// Fedora, SUSE, Alpine and their relatives. SSL_CERT_FILE and SSL_CERT_DIR replace them, as in
// OpenSSL and package x509.
var systemCABundlePaths = []string{
	"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem",
	"/etc/pki/tls/cacert.pem", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/cert.pem",
}

const systemCADirectories = "/etc/ssl/certs:/etc/pki/tls/certs"

var errNoSystemCAs = errors.New("this machine has no certificate authorities; install ca-certificates, or set ca_file")

func readSystemCAs() (*x509.CertPool, error) {
	pool, found := x509.NewCertPool(), false
	var localErr error
	add := func(path string) bool {
		text, err := readPEM(path)
		// After a local error, such as a lack of descriptors, an incomplete store would fail
		// healthy servers.
		if isLocalError(err) {
			localErr = err
		}
		found = pool.AppendCertsFromPEM(text) || found
		return err == nil
	}
	bundles := systemCABundlePaths
	if path := os.Getenv("SSL_CERT_FILE"); path != "" {
		bundles = []string{path}
	}
	for _, path := range bundles {
		if add(path) {
			break
		}
	}
	for _, directory := range filepath.SplitList(cmp.Or(os.Getenv("SSL_CERT_DIR"), systemCADirectories)) {
		entries, err := input.ReadDir(directory)
		if isLocalError(err) {
			localErr = err
		}
		for _, entry := range entries {
			add(filepath.Join(directory, entry.Name()))
		}
	}
	if localErr == nil && !found {
		localErr = errNoSystemCAs
	}
	return pool, localErr
}
