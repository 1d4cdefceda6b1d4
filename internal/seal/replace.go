package seal

import (
	"fmt"
	"slices"
	"strings"

	"saru/internal/config"
)

// A subscriber is a user of derived keys, which cannot notice a change by itself.
type subscriber struct{ installKeys func() }

// Clone returns a Keyring with the present keys of kr. The two change independently.
func (kr *Keyring) Clone() *Keyring {
	clone := newKeyring(kr.current.Load())
	clone.oldNode.Store(kr.oldNode.Load())
	return clone
}

// A Version changes with a Keyring's keys, and with the result of IsBesideOldNode. It is for those
// who keep derived keys and cannot be called back. No Keyring has the zero Version.
type Version struct {
	keys   *keySet
	format format
}

// Version returns the present Version.
func (kr *Keyring) Version() Version { return Version{kr.current.Load(), kr.sealingFormat()} }

// Equal reports whether both have the same keys in the same order, and the same seed.
func (kr *Keyring) Equal(other *Keyring) bool {
	return slices.Equal(kr.current.Load().keys, other.current.Load().keys) && kr.HasSameSeed(other)
}

// HasSameSeed reports whether DeriveSeed gives the same results for both.
func (kr *Keyring) HasSameSeed(other *Keyring) bool {
	return *kr.current.Load().seed() == *other.current.Load().seed()
}

// OnlyAddsKeysTo reports whether kr seals with the same key as old, and opens all that old opens.
// Such a change cuts no peer off.
func (kr *Keyring) OnlyAddsKeysTo(old *Keyring) bool {
	set, was := kr.current.Load(), old.current.Load()
	return set.keys[0] == was.keys[0] && !slices.ContainsFunc(was.keys, func(k clusterKey) bool { return !set.has(&k) })
}

// Replace gives kr the present keys of next, and reports whether they differ. When it returns,
// nothing that was made from kr uses a removed key any more.
func (kr *Keyring) Replace(next *Keyring) (hasChanged bool) {
	kr.mu.Lock()
	defer kr.mu.Unlock()
	hasChanged = !kr.Equal(next)
	if set := next.current.Load(); hasChanged || set.path != kr.current.Load().path {
		kr.current.Store(set)
		for _, s := range kr.subscribers {
			s.installKeys()
		}
	}
	return hasChanged
}

// Subscribe calls installKeys now, and within each Replace that changes the keys, until cancel is
// called. The calls do not overlap. It is for the users of Derive.
func (kr *Keyring) Subscribe(installKeys func()) (cancel func()) {
	kr.mu.Lock()
	defer kr.mu.Unlock()
	own := &subscriber{installKeys}
	kr.subscribers = append(kr.subscribers, own)
	installKeys()
	return func() {
		kr.mu.Lock()
		defer kr.mu.Unlock()
		kr.subscribers = slices.DeleteFunc(kr.subscribers, func(s *subscriber) bool { return s == own })
	}
}

// Fingerprints describes a keyring without revealing it. A fingerprint is the key's ID in
// hexadecimal, which every sealed datagram carries in the clear anyway.
type Fingerprints struct {
	Seals string `json:"seals"`
	// Opens has all keys in the file's order, so it begins with Seals.
	Opens []string `json:"opens"`
	Seed  string   `json:"seed"`
	// File is the path of the key file.
	File string `json:"file,omitempty"`
	// IsBesideOldNode is set while messages are sealed in the format of 0.6.0.
	IsBesideOldNode bool `json:"old_format,omitempty"`
}

func (k *clusterKey) fingerprint() string { return fmt.Sprintf("%08x", k.id) }

// Fingerprints describes the present keys.
func (kr *Keyring) Fingerprints() *Fingerprints {
	set := kr.current.Load()
	f := &Fingerprints{Seals: set.keys[0].fingerprint(), Seed: set.seed().fingerprint(), File: set.path, IsBesideOldNode: kr.IsBesideOldNode()}
	for i := range set.keys {
		f.Opens = append(f.Opens, set.keys[i].fingerprint())
	}
	return f
}

// String returns a text such as "5b0e6f1c; also opens 90d2a7e4; seed 90d2a7e4".
func (f *Fingerprints) String() string {
	text := f.Seals
	if len(f.Opens) > 1 {
		text += "; also opens " + strings.Join(f.Opens[1:], ", ")
	}
	if f.Seed != f.Seals {
		text += "; seed " + f.Seed
	}
	if f.IsBesideOldNode {
		text += "; old format, for a node of 0.6.0"
	}
	return text
}

// CutOffError returns the refusal of keys with which this node and the peers, which hear each
// other now, would not. It returns nil if there are no such peers.
func CutOffError(next *Keyring, peers []string) error {
	if len(peers) == 0 {
		return nil
	}
	return config.Invalidf("the keys in %s would cut this node off from %s: every node must open a key before one seals with it, "+
		"and until none does; finish the previous round on all nodes, or put the former file back and run 'saru rekey'; "+
		"if this is intended, restart the daemons",
		next.current.Load().path, strings.Join(slices.Sorted(slices.Values(peers)), ", "))
}
