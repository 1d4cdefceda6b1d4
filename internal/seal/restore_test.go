package seal

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
)

func sealText(s *Sealer, text string) []byte {
	d, _ := s.Seal(nil, []byte(text))
	return d
}

func expectOpen(t *testing.T, o *Opener, datagram []byte, want error) {
	t.Helper()
	if _, _, _, err := o.Open(nil, datagram); err != want {
		t.Fatalf("Open: %v, want %v", err, want)
	}
}

// With a repeated key stream, the ciphertexts would be equal wherever the messages are.
func TestRestoredSenderRevealsNothing(t *testing.T) {
	kr := mustKeyring(t, fixedKey(1))
	sealer := NewSealer(kr, "p")
	for name, sealAfterRestore := range map[string]func(text []byte) []byte{
		"datagram": func(text []byte) []byte {
			sealer.seq = 100
			datagram, _ := sealer.Seal(nil, text)
			return datagram[HeaderSize:]
		},
		"stream": func(text []byte) []byte {
			var sent bytes.Buffer
			if err := newStream(&sent, kr, kr.sealingKey(), kr.sealingFormat(), nil, "p", true).Write(text); err != nil {
				t.Fatal(err)
			}
			return sent.Bytes()[frameSizeField:]
		},
	} {
		before := make([]byte, 1000)
		for _, changed := range []int{0, 500, 999} {
			after := bytes.Clone(before)
			after[changed] = 1
			a, b := sealAfterRestore(before), sealAfterRestore(after)
			for at := range len(a) - 8 {
				if bytes.Equal(a[at:][:8], b[at:][:8]) {
					t.Fatalf("%s: two ciphertexts have the same 8 bytes at %d", name, at)
				}
			}
		}
	}
}

// A recorded stream can hold a command, such as a drain.
func TestRestoredServerRefusesARecordedStream(t *testing.T) {
	kr := mustKeyring(t, fixedKey(1))
	hello := binary.BigEndian.AppendUint32([]byte{byte(formatSIV), 0, 0, 0}, kr.sealingKey().id)
	recorded := append(hello, make([]byte, 32)...)
	acceptAfterRestore := func(in *bytes.Buffer) (server *Stream, salt []byte) {
		cryptotest.SetGlobalRandom(t, 1)
		var answer bytes.Buffer
		server, err := Server(duplex{in, &answer}, kr, "p")
		if err != nil {
			t.Fatal(err)
		}
		return server, append(make([]byte, 32), answer.Next(32)...)
	}
	in := bytes.NewBuffer(bytes.Clone(recorded))
	server, salt := acceptAfterRestore(in)
	if err := newStream(in, kr, kr.sealingKey(), formatSIV, salt, "p", true).Write([]byte("drain")); err != nil {
		t.Fatal(err)
	}
	recorded = append(recorded, in.Bytes()...)
	if _, err := server.Read(); err != nil {
		t.Fatal(err)
	}
	server, _ = acceptAfterRestore(bytes.NewBuffer(recorded))
	if command, err := server.Read(); err != ErrForged {
		t.Errorf("the replay opens to %q: %v", command, err)
	}
}

func TestRestoredSenderIsToldSo(t *testing.T) {
	for _, isBesideOldNode := range []bool{false, true} {
		for _, age := range []int{2, 100, 10 * replayWindowSize} {
			synctest.Test(t, func(t *testing.T) {
				kr := mustKeyring(t, NewKey())
				if isBesideOldNode {
					kr.noteOldNode(kr.sealingKey())
				}
				busy, idle, peer := NewSealer(kr, "p"), NewSealer(kr, "p"), NewOpener(kr, "p")
				for range age {
					expectOpen(t, peer, sealText(busy, "before"), nil)
				}
				// The same snapshot is restored twice.
				for range 2 {
					time.Sleep(time.Second)
					busy.seq = 0
					repeated := sealText(busy, "after")
					expectOpen(t, peer, repeated, ErrReplay)
					expectOpen(t, NewOpener(kr, "p", idle, busy), peer.ProofOfRestore(repeated), ErrRestored)
				}
			})
		}
	}
}

func TestReplaysNeverProveARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr, r := mustKeyring(t, NewKey()), rand.New(rand.NewPCG(1, 2))
		sender, peer := NewSealer(kr, "p"), NewOpener(kr, "p")
		own := NewOpener(kr, "p", sender)
		var recorded [][]byte
		proofs := 0
		for range 2000 {
			recorded = append(recorded, sealText(sender, "alive"))
			expectOpen(t, peer, recorded[len(recorded)-1], nil)
			time.Sleep(time.Duration(r.Int64N(int64(2 * proofInterval))))
			if proof := peer.ProofOfRestore(recorded[r.IntN(len(recorded))]); proof != nil {
				proofs++
				expectOpen(t, own, proof, nil)
			}
		}
		if proofs == 0 {
			t.Error("no replay was answered")
		}
	})
}

func TestOnlyAuthenticOldDatagramsAreAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr := mustKeyring(t, NewKey())
		sender, peer := NewSealer(kr, "p"), NewOpener(kr, "p")
		old, newest := sealText(sender, "old"), sealText(sender, "newest")
		expectOpen(t, peer, newest, nil)
		expectOpen(t, peer, old, nil)
		expect := func(what string, refused, want []byte) {
			if got := peer.ProofOfRestore(refused); !bytes.Equal(got, want) {
				t.Errorf("%s is answered with %x, want %x", what, got, want)
			}
		}
		expect("a LAN's copy", old, nil)
		time.Sleep(proofInterval)
		expect("the newest datagram", newest, nil)
		expect("a damaged datagram", old[:len(old)-1], nil)
		expect("a short datagram", old[:3], nil)
		expect("a replay", old, newest)
		expect("the next replay", old, nil)
	})
}
