package checker

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/health"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// site is where servers find testdata and certificates. Each test mounts its own.
const site = "/run/site"

// newSite prepares for a server that "make test-full" has.
func newSite(t *testing.T) {
	t.Helper()
	need.Target(t, "test-checks")
	needNamespaces(t)
	must(t, syscall.Mount("tmpfs", "/run", "tmpfs", 0, "mode=1777"))
	t.Cleanup(func() { must(t, syscall.Unmount("/run", syscall.MNT_DETACH)) })
	must(t, os.CopyFS(site, os.DirFS("testdata/site")))
	writeCertificate(t, "good", time.Now().Add(time.Hour))
	writeCertificate(t, "expired", time.Now().Add(-time.Hour))
}

// newLargeSite prepares for a server that "make test-full" does not install.
func newLargeSite(t *testing.T) {
	t.Helper()
	need.Long(t)
	newSite(t)
}

// writeCertificate writes NAME.pem: a key, and a self-signed certificate for NAME.test.
func writeCertificate(t *testing.T, name string, expiry time.Time) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	c := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{name + ".test"},
		NotBefore: expiry.Add(-24 * time.Hour), NotAfter: expiry,
	}
	public, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	must(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: public}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	must(t, os.WriteFile(filepath.Join(site, name+".pem"), text, 0o644))
}

func verifyingTLS(name string) *health.TLS {
	return &health.TLS{Verify: new(true), Name: name + ".test", CA: filepath.Join(site, name+".pem")}
}

func anyCertificate() *health.TLS { return &health.TLS{Verify: new(false)} }

// A server is a process group, and a check that it passes.
type server struct {
	t       *testing.T
	pid     int
	healthy *health.TargetCheck
}

// serve runs a shell script in the site, and waits until the check passes.
func serve(t *testing.T, healthy *health.TargetCheck, script string) server {
	t.Helper()
	log, err := os.CreateTemp(site, "log")
	must(t, err)
	defer log.Close()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = site, log, log, &syscall.SysProcAttr{Setpgid: true}
	must(t, cmd.Start())
	exited := make(chan error, 1)
	go func() {
		exited <- cmd.Wait()
		close(exited)
	}()
	var last Result
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		// The next test would take a dying server that still has the port for its own.
		<-exited
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("at the start: %v %s\n%s", last.Outcome, last.Cause, text)
		}
	})
	testnet.Await(t, "the server passes", func() bool {
		if len(exited) > 0 {
			t.Fatalf("the server ended: %v", <-exited)
		}
		last = Run(t.Context(), healthy)
		return last.Outcome == Passed
	})
	return server{t, cmd.Process.Pid, healthy}
}

// testHangAndDeath stops the server, continues it and kills it. The checks must follow.
func (s server) testHangAndDeath(others ...*health.TargetCheck) {
	s.t.Helper()
	for _, stage := range []struct {
		signal syscall.Signal
		cause  string
	}{{syscall.SIGSTOP, timeoutCause}, {syscall.SIGCONT, ""}, {syscall.SIGKILL, "connection refused"}} {
		must(s.t, syscall.Kill(-s.pid, stage.signal))
		for _, p := range append(others, s.healthy) {
			if stage.cause == "" {
				expectPass(s.t, p)
				continue
			}
			// A signal takes some time to have its effect.
			testnet.Await(s.t, p.Check.Kind+" fails with "+stage.cause, func() bool {
				r := Run(s.t.Context(), withShortTimeout(p))
				return r.Outcome == Failed && strings.Contains(r.Cause, stage.cause)
			})
		}
	}
}
