package checker

import (
	"cmp"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
)

// systemAuthorities is shared by all checks. Package x509 reads the system's store only
// once in a process, so it would not know a new authority until a restart.
var systemAuthorities cached[*x509.CertPool]

// The places of the system's store on Debian, Fedora, SUSE, Alpine and their relatives.
// SSL_CERT_FILE and SSL_CERT_DIR replace them, as in OpenSSL and package x509.
var authorityBundles = []string{
	"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem",
	"/etc/pki/tls/cacert.pem", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/cert.pem",
}

const authorityDirectories = "/etc/ssl/certs:/etc/pki/tls/certs"

func readSystemAuthorities() (*x509.CertPool, error) {
	pool, found := x509.NewCertPool(), false
	var trouble error
	add := func(path string) bool {
		text, err := readPEM(path)
		if isLocal(err) { // such as a lack of descriptors: a part of the store would fail healthy servers
			trouble = err
		}
		found = pool.AppendCertsFromPEM(text) || found
		return err == nil
	}
	bundles := authorityBundles
	if path := os.Getenv("SSL_CERT_FILE"); path != "" {
		bundles = []string{path}
	}
	for _, path := range bundles {
		if add(path) {
			break
		}
	}
	for _, directory := range filepath.SplitList(cmp.Or(os.Getenv("SSL_CERT_DIR"), authorityDirectories)) {
		entries, err := os.ReadDir(directory)
		if isLocal(err) {
			trouble = err
		}
		for _, entry := range entries {
			add(filepath.Join(directory, entry.Name()))
		}
	}
	if trouble == nil && !found {
		trouble = errors.New("this machine has no certificate authorities; install ca-certificates, or set ca_file")
	}
	return pool, trouble
}
