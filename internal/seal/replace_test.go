package seal

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
)

// Under any sequence of keyrings, a datagram opens exactly if its key is in force and it has not
// opened before. No key is used twice with one nonce.
func TestReplacedKeysNeverReopenADatagramOrRepeatANonce(t *testing.T) {
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 1))
		draw := func() *Keyring {
			var lines []string
			for _, i := range r.Perm(3)[:1+r.IntN(3)] {
				lines = append(lines, fixedKey(byte(i)))
			}
			return mustKeyring(t, lines...)
		}
		sender, receiver := draw(), draw()
		s, o := NewSealer(sender, "p"), NewOpener(receiver, "p")
		type recorded struct {
			datagram  []byte
			key       *clusterKey
			hasOpened bool
		}
		var all []*recorded
		headers := map[string]bool{}
		for range 300 {
			[]*Keyring{sender, receiver}[r.IntN(2)].Replace(draw())
			d, _ := s.Seal(nil, nil)
			if headers[string(d[:HeaderSize])] {
				t.Fatalf("seed %d: the header %x repeats", seed, d[:HeaderSize])
			}
			headers[string(d[:HeaderSize])] = true
			all = append(all, &recorded{datagram: d, key: sender.sealingKey()})
			m := all[r.IntN(len(all))]
			var want error
			if !receiver.current.Load().has(m.key) {
				want = ErrUnknownKey
			} else if m.hasOpened {
				want = ErrReplay
			}
			_, _, _, err := o.Open(nil, m.datagram)
			if m.hasOpened = m.hasOpened || err == nil; err != want {
				t.Fatalf("seed %d: Open returns %v, want %v", seed, err, want)
			}
		}
	}
}

func TestStreamEndsWhenItsKeyIsRemoved(t *testing.T) {
	old, next := fixedKey(1), fixedKey(2)
	here, there := mustKeyring(t, old), mustKeyring(t, old)
	var wire bytes.Buffer
	ours := newStream(&wire, here, here.sealingKey(), formatSIV, nil, "p", false)
	theirs := newStream(&wire, there, there.sealingKey(), formatSIV, nil, "p", true)
	for _, step := range []struct {
		keys []string
		want error
	}{{[]string{old, next}, nil}, {[]string{next, old}, nil}, {[]string{next, "seed " + old}, ErrUnknownKey}} {
		here.Replace(mustKeyring(t, step.keys...))
		wire.Reset()
		if err := theirs.Write([]byte("frame")); err != nil {
			t.Fatal(err)
		}
		if _, err := ours.Read(); err != step.want {
			t.Errorf("Read with %v: %v, want %v", here.Fingerprints(), err, step.want)
		}
		if err := ours.Write(nil); err != step.want {
			t.Errorf("Write with %v: %v, want %v", here.Fingerprints(), err, step.want)
		}
	}
}

func TestKeysAreReplacedWhileDatagramsFlow(t *testing.T) {
	rings := []*Keyring{mustKeyring(t, fixedKey(1), fixedKey(2)), mustKeyring(t, fixedKey(2), fixedKey(1))}
	kr := rings[0].Clone()
	s, o := NewSealer(kr, "p"), NewOpener(kr, "p")
	sealed, plain := make([]byte, 0, 100), make([]byte, 0, 100)
	exchange := func() {
		d, _ := s.Seal(sealed, nil)
		if _, _, _, err := o.Open(plain, d); err != nil {
			t.Error(err)
		}
	}
	var replacing sync.WaitGroup
	replacing.Go(func() {
		for i := range 1000 {
			kr.Replace(rings[i%2])
		}
	})
	for range 1000 {
		exchange()
	}
	replacing.Wait()
	exchange()
	if got, want := o.SealingKeyOf(s.BootID()), rings[1].Fingerprints().Seals; got != want {
		t.Errorf("the sender seals with %q, want %q", got, want)
	}
}

func TestFingerprintsAreTheKeyIDsOfTheDatagrams(t *testing.T) {
	idOf := func(key string) string {
		d, _ := NewSealer(mustKeyring(t, key), "p").Seal(nil, nil)
		return fmt.Sprintf("%x", d[4:8])
	}
	a, b := fixedKey(1), fixedKey(2)
	for file, want := range map[string]string{
		a:                                 idOf(a),
		b + "\n" + a + "\nseed " + a:      idOf(b) + "; also opens " + idOf(a) + "; seed " + idOf(a),
		"# comment\n" + b + "\nseed " + a: idOf(b) + "; seed " + idOf(a),
	} {
		if got := mustKeyring(t, strings.Split(file, "\n")...).Fingerprints().String(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
