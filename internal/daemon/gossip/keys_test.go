package gossip

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"

	"saru/internal/seal"
)

// memberlist's goroutines keep the slice of GetKeys while they open a message.
func TestInstallKeysLeavesReadersSlicesAlone(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	ring, _ := memberlist.NewKeyring(nil, nil)
	for range 500 {
		var keys [][]byte
		for _, i := range r.Perm(5)[:1+r.IntN(4)] {
			keys = append(keys, bytes.Repeat([]byte{byte(i)}, 32))
		}
		held := ring.GetKeys()
		before := slices.Clone(held)
		if err := installKeys(ring, keys); err != nil {
			t.Fatal(err)
		}
		got, sorted := ring.GetKeys(), func(k [][]byte) [][]byte { return slices.SortedFunc(slices.Values(k), bytes.Compare) }
		if !bytes.Equal(got[0], keys[0]) || !reflect.DeepEqual(sorted(got), sorted(keys)) || !reflect.DeepEqual(held, before) {
			t.Fatalf("from %x to %x: the ring has %x, and a reader %x", before, keys, got, held)
		}
	}
}

func TestKeysThatWouldCutAMemberOffAreRefused(t *testing.T) {
	d1, d2, _ := startPair(t)
	const old = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	next := seal.NewKey()
	for i, step := range []struct {
		node      *Node
		keys      []string
		isRefused bool
	}{
		{d1, []string{next}, true},
		{d1, []string{old, next}, false},
		{d1, []string{next, old}, true},
		{d2, []string{old, next}, false},
		{d1, []string{next, old}, false},
		{d1, []string{next}, true},
		{d2, []string{old}, true},
		{d2, []string{next, old}, false},
		{d1, []string{next}, false},
		{d2, []string{next, old}, false},
		{d2, []string{old, next}, true},
		{d2, []string{next}, false},
	} {
		keys, err := seal.ParseKeyring([]byte(strings.Join(step.keys, "\n")))
		if err != nil {
			t.Fatal(err)
		}
		if err = step.node.CheckNextKeys(t.Context(), keys); (err != nil) != step.isRefused {
			t.Fatalf("step %d: %v", i, err)
		} else if err == nil {
			step.node.keys.Replace(keys)
		}
	}
}
