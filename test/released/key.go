package released

import (
	"os"
	"path/filepath"
	"testing"

	"saru/internal/seal"
)

// Key is the cluster key of the recordings: the bytes 0 to 31.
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

// OpenDatagrams returns the contents of the recorded datagrams in a list, which were sealed
// with Key for a purpose.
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
