package directortest

import (
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"saru/internal/seal"
	"saru/internal/testnet"
	"saru/ipvs"
)

// ConfigFile writes a configuration and returns its path. The word KEY in text becomes
// the path of a new key file.
func ConfigFile(t *testing.T, text string) string {
	t.Helper()
	dir := t.TempDir()
	key := filepath.Join(dir, "key")
	if err := os.WriteFile(key, []byte(seal.NewKey()), 0o600); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "saru.toml")
	if err := os.WriteFile(path, []byte(strings.ReplaceAll(text, "KEY", key)), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// Keys returns a keyring with one new key.
func Keys(t testing.TB) *seal.Keyring {
	t.Helper()
	keys, err := seal.ParseKeyring([]byte(seal.NewKey()))
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// Service returns a virtual service at addr, which has a port.
func Service(proto uint8, addr string, flags uint32, netmask uint32) ipvs.Service {
	at := netip.MustParseAddrPort(addr)
	s := ipvs.Service{Family: unix.AF_INET, Protocol: proto, Addr: at, Flags: flags, Netmask: netmask}
	if at.Addr().Is6() {
		s.Family = unix.AF_INET6
	}
	return s
}

// WithoutDescriptors calls f while this process can open nothing.
func WithoutDescriptors(t *testing.T, f func()) {
	t.Helper()
	var was unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &was); err != nil {
		t.Fatal(err)
	}
	set := func(soft uint64) {
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: soft, Max: was.Max}); err != nil {
			t.Fatal(err)
		}
	}
	set(0)
	defer set(was.Cur)
	f()
}

// OpenIn opens a path in a namespace, until the test ends.
func OpenIn[S io.Closer](t *testing.T, ns testnet.Namespace, open func() (S, error)) (p S) {
	t.Helper()
	if err := testnet.Within(ns, func() (err error) {
		p, err = open()
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}
