package checkd

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"saru/test/lib/testnet"
)

// A secureSite is a director whose real servers speak HTTPS, with a certificate for www.test that is in DIR/ca.pem.
type secureSite struct {
	*director
	certificate atomic.Pointer[tls.Certificate]
	// logins counts the requests that had the password.
	logins atomic.Int64
}

func newSecureSite(t *testing.T) *secureSite {
	s := &secureSite{director: newDirector(t)}
	s.replaceCertificate()
	s.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.certificate.Load().Certificate[0]})))
	for n := 1; n < len(s.servers); n++ {
		s.servers[n].Close()
		s.startServer(n)
	}
	return s
}

func (s *secureSite) replaceCertificate() {
	public, private, err := ed25519.GenerateKey(nil)
	s.must(err)
	template := &x509.Certificate{DNSNames: []string{"www.test"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	s.must(err)
	s.certificate.Store(&tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private})
}

func (s *secureSite) startServer(n int) {
	var ln net.Listener
	testnet.Await(s.T, "the port is free", func() bool {
		ln, _ = net.Listen("tcp", fmt.Sprintf("127.0.0.%d:%s", n, s.port))
		return ln != nil
	})
	server := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password == "hunter2" {
			s.logins.Add(1)
		}
		if s.broken[n].Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})}
	s.servers[n] = server
	go server.Serve(tls.NewListener(ln, &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return s.certificate.Load(), nil }}))
	s.Cleanup(func() { server.Close() })
}

// configureLogin writes a service whose check logs in. tlsKeys is the content of the check's tls.
func (s *secureSite) configureLogin(tlsKeys, servers, rest string) {
	s.configure(fmt.Sprintf("check.login = { https = { host = 'www.test', user = 'ann', password = 'hunter2', tls = { %s } }, port = PORT, interval = '100ms', timeout = '1m' }\n", tlsKeys) +
		strings.Replace(webService(1, servers), "'web'", "'login'", 1) + rest)
}

// expectLastingTable waits for the count of unverified servers, and for enough runs to change any verdict.
func (s *secureSite) expectLastingTable(unverified int, table string) {
	s.Helper()
	testnet.Await(s.T, fmt.Sprint(unverified, " servers are unverified"), func() bool { return s.status().UnverifiedServers.Count == unverified })
	runs := func() uint64 { c := s.status().Counters; return c.ChecksPassed + c.ChecksFailed + c.ChecksInconclusive }
	before := runs()
	testnet.Await(s.T, "more runs", func() bool { return runs() > before+15 })
	s.expectTable(table)
}

func TestUnverifiedServersServeAndGetNoPassword(t *testing.T) {
	s := newSecureSite(t)
	s.configureLogin("", "127.0.0.1-2", "")
	s.must(s.start())
	s.expectLastingTable(2, "1: 1=1 2=1")
	s.run("health", 1, "degraded: 2 checks cannot verify", "ca_file", "verify = false")

	s.servers[2].Close()
	s.awaitTable("1: 1=1 2=0")
	s.startServer(2)
	s.awaitTable("1: 1=1 2=1")

	s.configureLogin("", "127.0.0.1-3", "")
	s.run("reload", 0)
	s.expectLastingTable(3, "1: 1=1 2=1 3=1")
	if n := s.logins.Load(); n > 0 {
		t.Fatalf("the servers got the password %d times", n)
	}

	// This reload keeps the check's ID.
	s.broken[2].Store(true)
	s.configureLogin("verify = false", "127.0.0.1-3", "")
	s.run("reload", 0)
	s.expectLastingTable(0, "1: 1=1 2=0 3=1")
}

// The second server answers wrongly, as a replica does.
func TestUnverifiedServerKeepsItsState(t *testing.T) {
	s := newSecureSite(t)
	s.broken[2].Store(true)
	s.configureLogin("ca_file = 'DIR/ca.pem'", "127.0.0.1-2", "")
	s.must(s.start())
	s.expectLastingTable(0, "1: 1=1 2=0")
	s.replaceCertificate()
	s.expectLastingTable(2, "1: 1=1 2=0")
	s.stop()
	s.must(s.start())
	s.expectLastingTable(2, "1: 1=1 2=0")
}

func TestUnverifiedServerFailsWithVerifyTrue(t *testing.T) {
	s := newSecureSite(t)
	s.configureLogin("verify = true, ca_file = 'DIR/ca.pem'", "127.0.0.1-2", "fallback = '127.0.0.3'\n")
	s.must(s.start())
	s.awaitTable("1: 1=1 2=1")
	s.replaceCertificate()
	s.awaitTable("1: 1=0 2=0 3=1")
}

func TestUnverifiedServerStaysThePrimaryAndNeverBecomesIt(t *testing.T) {
	s := newSecureSite(t)
	s.setPrimaries(2)
	s.configureLogin("verify = false", "127.0.0.1-3", "primary = true\n")
	s.must(s.start())
	s.awaitTable("1: 2=1")
	s.stop()
	s.configureLogin("", "127.0.0.1-3", "primary = true\n")
	s.must(s.start())
	s.expectLastingTable(3, "1: 2=1")

	s.servers[1].Close()
	s.servers[2].Close()
	s.awaitTable("1: 2=0")
	s.startServer(2)
	s.expectLastingTable(2, "1: 2=0")
	s.run("health", 2, "no real server is known to be the primary", "ca_file")
}
