package released

import (
	"encoding/hex"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"saru/internal/seal"
	"saru/test/testnet"
)

// Key is the cluster key of the captured datagrams: the bytes 0 to 31.
const Key = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="

// Keyring returns a keyring with Key.
func Keyring(t *testing.T) *seal.Keyring {
	t.Helper()
	keys, err := seal.ParseKeyring([]byte(Key))
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// KeyFile returns the path of a temporary file with Key.
func KeyFile(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, []byte(Key+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// OpenDatagrams decrypts the captured datagrams in a list, which were sealed with Key for the
// given purpose.
func OpenDatagrams(t *testing.T, list, purpose string) (all [][]byte) {
	t.Helper()
	for i, d := range Datagrams(t, list) {
		plain, _, _, err := seal.NewOpener(Keyring(t), purpose).Open(nil, d)
		if err != nil {
			t.Fatalf("%s/%s:%d: %v", listDir, list, i+1, err)
		}
		all = append(all, plain)
	}
	return all
}

// Datagrams returns the captured datagrams in a list, which has one on each line in
// hexadecimal.
func Datagrams(t *testing.T, list string) (all [][]byte) {
	t.Helper()
	for _, line := range Lines(t, list) {
		b, err := hex.DecodeString(line)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, b)
	}
	return all
}

// CheckAnswersPing fails t unless the gossip member that open returns answers the captured
// ping in a list. To answer, the member must use the release's label, key and encoding. It is
// opened in a namespace that has the two addresses of the capture.
func CheckAnswersPing(t *testing.T, list string, from, to netip.AddrPort, open func() (io.Closer, error)) {
	t.Helper()
	ping, ns := Datagrams(t, list)[0], testnet.NewNamespace(t)
	testnet.LinkUp(t, testnet.Handle(t, ns), "lo", from.Addr().String()+"/32", to.Addr().String()+"/32")
	err := testnet.Within(ns, func() error {
		member, err := open()
		if err != nil {
			return err
		}
		defer member.Close()
		conn, err := net.DialUDP("udp4", net.UDPAddrFromAddrPort(from), net.UDPAddrFromAddrPort(to))
		if err != nil {
			return err
		}
		defer conn.Close()
		if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
			return err
		}
		if _, err := conn.Write(ping); err != nil {
			return err
		}
		_, err = conn.Read(make([]byte, 1500))
		return err
	})
	if err != nil {
		t.Errorf("the ping in %s/%s gets no answer: %v", listDir, list, err)
	}
}
