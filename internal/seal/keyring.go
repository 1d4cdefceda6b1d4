package seal

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"saru/internal/base/input"
	"saru/internal/config"
)

const (
	// KeySize is the size of a cluster key in bytes.
	KeySize = 32
	// MaxKeys bounds the keys of a keyring. A rotation needs two.
	MaxKeys = 8
)

type clusterKey struct {
	secret [KeySize]byte
	id     uint32
}

// A Keyring has the cluster's keys. The first key encrypts, and any of them may decrypt.
// Values that must survive a rotation of keys derive from the seed. The seed is the first key,
// unless the key file has a seed line.
//
// A Keyring is safe for concurrent use. Replace changes the keys of every Sealer, Opener and
// Stream that was made from it.
type Keyring struct {
	current atomic.Pointer[keySet]
	oldNode atomic.Pointer[oldNodeSighting]

	// mu orders the calls of Replace and Subscribe.
	mu          sync.Mutex
	subscribers []*subscriber
}

// A keySet is the content of a key file. It is never modified once a Keyring has it.
type keySet struct {
	keys []clusterKey
	// seedKey is nil without a seed line.
	seedKey *clusterKey
	// path is empty unless the keys were read from a file.
	path string
}

func newKeyring(set *keySet) *Keyring {
	kr := &Keyring{}
	kr.current.Store(set)
	return kr
}

// sealingKey returns the first key. The pointer changes with each Replace.
func (kr *Keyring) sealingKey() *clusterKey { return &kr.current.Load().keys[0] }

func (set *keySet) seed() *clusterKey { return cmp.Or(set.seedKey, &set.keys[0]) }

// NewKey returns a fresh random key as one line of a key file.
func NewKey() string {
	var b [KeySize]byte
	// crypto/rand never fails.
	rand.Read(b[:])
	return base64.StdEncoding.EncodeToString(b[:])
}

// LoadKeyring reads a key file. Each line has one key of 32 bytes in base64, and the first key
// seals. Empty lines and lines that begin with # are ignored. One line may have the word
// "seed" before its key; that key neither seals nor opens. The file must belong to root or to
// this process's user, and nobody else may read or write it, except that mode 0440 is
// allowed with one of this process's groups.
func LoadKeyring(path string) (*Keyring, error) {
	if path == "" {
		return nil, config.Invalidf("key_file is not set; name the file that 'saru keygen' wrote")
	}
	st, err := os.Stat(path)
	if pathErr := CheckKeyPath(path); err != nil && pathErr != nil {
		return nil, pathErr
	}
	if err != nil {
		return nil, config.Invalidf("key_file %q: %v; make one with 'saru keygen > %s' under umask 077 and copy it to every node", path, unwrapPathError(err), path)
	}
	if !st.Mode().IsRegular() {
		return nil, config.Invalidf("key_file %q is not a regular file; name the file that 'saru keygen' wrote", path)
	}
	if perm := st.Mode().Perm(); perm&0o177 != 0 && !isMountedSecret(path, st) {
		return nil, config.Invalidf("key_file %q has mode %#o, open to more than its owner; run 'chmod 600 %s'", path, perm, path)
	}
	if st, is := st.Sys().(*syscall.Stat_t); is && st.Uid != 0 && int(st.Uid) != os.Geteuid() {
		return nil, config.Invalidf("key_file %q belongs to user %d, who can read and change it; run 'chown root %s'", path, st.Uid, path)
	}
	b, err := input.ReadFile(path, input.MaxKeyFileSize)
	if errors.Is(err, input.ErrRefused) {
		return nil, config.Invalidf("key_file: %v; name the file that 'saru keygen' wrote", err)
	}
	if errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0 {
		return nil, config.Invalidf("key_file %q: %v; the daemon must be able to read it, and commands need sudo", path, unwrapPathError(err))
	}
	if err != nil {
		return nil, config.Invalidf("key_file %q: %v; the daemon must be able to read it", path, unwrapPathError(err))
	}
	set, err := parseKeySet(b)
	if err != nil {
		return nil, config.Invalidf("key_file %q: %v", path, err)
	}
	set.path = path
	return newKeyring(set), nil
}

// CheckKeyPath refuses a key that stands in place of its file's path.
func CheckKeyPath(path string) error {
	if _, err := parseKeySet([]byte(path)); err == nil {
		return config.Invalidf("key_file holds a key instead of a path; put the key into a file of mode 600, and name that file")
	}
	return nil
}

// ParseKeyring parses the contents of a key file; see LoadKeyring. Its errors
// never quote the contents.
func ParseKeyring(b []byte) (*Keyring, error) {
	set, err := parseKeySet(b)
	if err != nil {
		return nil, err
	}
	return newKeyring(set), nil
}

func parseKeySet(b []byte) (*keySet, error) {
	set := &keySet{}
	sc := bufio.NewScanner(bytes.NewReader(config.NormalizeText(b)))
	for n := 1; sc.Scan(); n++ {
		line := strings.TrimSpace(sc.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		text, isSeed := strings.CutPrefix(line, "seed ")
		raw, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text))
		if err != nil || len(raw) != KeySize {
			return nil, fmt.Errorf("line %d is not a base64 key of %d bytes; make one with 'saru keygen'", n, KeySize)
		}
		if isSeed {
			if set.seedKey != nil {
				return nil, fmt.Errorf("line %d is a second seed; keep one", n)
			}
			k := newKey(raw)
			set.seedKey = &k
			continue
		}
		if len(set.keys) == MaxKeys {
			return nil, fmt.Errorf("more than %d keys; drop old ones", MaxKeys)
		}
		k := newKey(raw)
		if set.keyByID(k.id) != nil {
			return nil, fmt.Errorf("line %d repeats a key; drop it", n)
		}
		set.keys = append(set.keys, k)
	}
	if err := sc.Err(); err != nil {
		return nil, fmt.Errorf("a line is too long for a key: %w", err)
	}
	if len(set.keys) == 0 {
		return nil, fmt.Errorf("holds no key; make one with 'saru keygen'")
	}
	return set, nil
}

func newKey(raw []byte) clusterKey {
	var k clusterKey
	copy(k.secret[:], raw)
	sum := sha256.Sum256(append([]byte("saru key id v1\x00"), raw...))
	k.id = binary.BigEndian.Uint32(sum[:])
	return k
}

func (set *keySet) keyByID(id uint32) *clusterKey {
	for i := range set.keys {
		if set.keys[i].id == id {
			return &set.keys[i]
		}
	}
	return nil
}

// has reports whether k is one of the keys that open. IDs are short, so two keys may share one.
func (set *keySet) has(k *clusterKey) bool {
	own := set.keyByID(k.id)
	return own == k || own != nil && *own == *k
}

// Derive returns one key of size bytes for a purpose from each cluster key, beginning with the
// key that seals. It is for libraries that do their own sealing.
func (kr *Keyring) Derive(purpose string, size int) [][]byte {
	set := kr.current.Load()
	out := make([][]byte, len(set.keys))
	for i := range set.keys {
		out[i] = deriveKey(&set.keys[i], nil, "saru v1 "+purpose, size)
	}
	return out
}

// DeriveSeed returns size bytes for a purpose from the seed. The result stays the same as long
// as the seed does, whatever keys come and go. A former member knows it, so it must give no right.
func (kr *Keyring) DeriveSeed(purpose string, size int) []byte {
	return deriveKey(kr.current.Load().seed(), nil, "saru v1 "+purpose, size)
}

func deriveKey(k *clusterKey, salt []byte, info string, size int) []byte {
	b, err := hkdf.Key(sha256.New, k.secret[:], salt, info, size)
	if err != nil {
		// This fails only for sizes over 8,160 bytes.
		panic("seal: hkdf: " + err.Error())
	}
	return b
}

func unwrapPathError(err error) error {
	if pe, ok := err.(*os.PathError); ok {
		return pe.Err
	}
	return err
}
