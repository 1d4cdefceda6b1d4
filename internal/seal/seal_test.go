package seal

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/test/lib/need"
)

func mustKeyring(t testing.TB, lines ...string) *Keyring {
	t.Helper()
	kr, err := ParseKeyring([]byte(strings.Join(lines, "\n")))
	if err != nil {
		t.Fatal(err)
	}
	return kr
}

func fixedKey(b byte) string {
	return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{b}, KeySize))
}

func TestDatagramOpensOnlyOnceAndOnlyUnaltered(t *testing.T) {
	kr := mustKeyring(t, NewKey())
	s, o := NewSealer(kr, "heartbeat"), NewOpener(kr, "heartbeat")
	d, seq := s.Seal(nil, []byte("alive"))
	if len(d) != len("alive")+Overhead {
		t.Errorf("sealed 5 bytes into %d, want %d", len(d), 5+Overhead)
	}
	p, boot, n, err := o.Open(nil, d)
	if err != nil || string(p) != "alive" || boot != s.BootID() || n != seq {
		t.Fatalf("Open = %q, %x, %d, %v", p, boot, n, err)
	}
	if _, _, _, err := o.Open(nil, d); !errors.Is(err, ErrReplay) {
		t.Errorf("second Open of one datagram: %v, want ErrReplay", err)
	}
}

// A receiver keeps nothing of a sender whose datagram did not open, so garbage can neither
// fill its memory nor evict real senders.
func TestInvalidDatagramsAreRejectedAndLeaveNoState(t *testing.T) {
	kr := mustKeyring(t, fixedKey(1))
	s, o := NewSealer(kr, "sync"), NewOpener(kr, "sync")
	good, _ := s.Seal(nil, []byte("x"))
	change := func(i int) []byte { b := bytes.Clone(good); b[i] ^= 1; return b }
	foreign, _ := NewSealer(mustKeyring(t, fixedKey(2)), "sync").Seal(nil, []byte("x"))
	other, _ := NewSealer(kr, "heartbeat").Seal(nil, []byte("x"))
	for _, tc := range []struct {
		name string
		d    []byte
		want error
	}{
		{"empty", nil, ErrTooShort},
		{"one byte short of empty plaintext", good[:Overhead-1], ErrTooShort},
		{"truncated", good[:len(good)-1], ErrForged},
		{"unknown version", change(0), ErrVersion},
		{"reserved bits set", change(3), ErrVersion},
		{"foreign key", foreign, ErrUnknownKey},
		{"another purpose", other, ErrForged},
		{"boot changed", change(8), ErrForged},
		{"sequence changed", change(23), ErrForged},
		{"ciphertext changed", change(24), ErrForged},
		{"tag changed", change(len(good) - 1), ErrForged},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p, _, _, err := o.Open([]byte("kept"), tc.d)
			if !errors.Is(err, tc.want) {
				t.Errorf("Open: %v, want %v", err, tc.want)
			}
			if string(p) != "kept" {
				t.Errorf("Open left %q in dst, want it as it was", p)
			}
		})
	}
	if len(o.senders) != 0 {
		t.Errorf("%d senders remembered from datagrams that did not open", len(o.senders))
	}
}

func TestOpenerRemembersBoundedNumberOfSenders(t *testing.T) {
	kr := mustKeyring(t, fixedKey(1))
	o := NewOpener(kr, "p")
	for range maxSenders + 50 {
		d, _ := NewSealer(kr, "p").Seal(nil, nil)
		if _, _, _, err := o.Open(nil, d); err != nil {
			t.Fatal(err)
		}
	}
	if len(o.senders) != maxSenders {
		t.Errorf("%d senders remembered, want %d", len(o.senders), maxSenders)
	}
}

// The window agrees with a set of all numbers seen, for random orders.
func TestReplayWindowAgreesWithSetOfSeenNumbers(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 1))
		var w replayWindow
		seen := map[uint64]bool{}
		var top uint64
		for range 3000 {
			seq := top + uint64(r.IntN(200)) - uint64(min(100, top))
			if r.IntN(100) == 0 {
				seq += uint64(r.IntN(3000))
			}
			want := seq != 0 && !seen[seq] && (seq > top || top-seq < replayWindowSize)
			if got := w.accept(seq); got != want {
				t.Fatalf("seed %d: accept(%d) with newest %d = %v, want %v", seed, seq, top, got, want)
			}
			seen[seq] = true
			top = max(top, seq)
		}
	}
}

func TestLoadKeyringRefusesBadFiles(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string, mode os.FileMode) string {
		p := filepath.Join(dir, name)
		if err := os.WriteFile(p, []byte(text), mode); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(p, mode); err != nil {
			t.Fatal(err)
		}
		return p
	}
	good := NewKey() + "\n"
	for _, tc := range []struct {
		// want is a part of the error, or "" for no error.
		path, want string
	}{
		{write("good", "# cluster web\n\n"+good, 0o600), ""},
		{write("readonly", good, 0o400), ""},
		{filepath.Join(dir, "none"), "saru keygen"},
		{dir, "not a regular file"},
		{write("group", good, 0o640), "chmod 600"},
		{write("world", good, 0o604), "chmod 600"},
		{write("exec", good, 0o700), "chmod 600"},
		{write("empty", "# nothing\n", 0o600), "holds no key"},
		{write("short", "c2hvcnQ=\n", 0o600), "line 1"},
		{write("garbage", good+"not base64!\n", 0o600), "line 2"},
		{write("twice", good+good, 0o600), "repeats"},
		{write("many", strings.Repeat("x", 0)+randomKeyLines(MaxKeys+1), 0o600), "more than"},
	} {
		_, err := LoadKeyring(tc.path)
		switch {
		case tc.want == "" && err != nil:
			t.Errorf("%s: %v", tc.path, err)
		case tc.want == "":
		case err == nil:
			t.Errorf("%s: accepted, want an error with %q", tc.path, tc.want)
		case !strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "\n"):
			t.Errorf("%s: %q, want one line with %q", tc.path, err, tc.want)
		case config.ExitStatus(err) != 2:
			t.Errorf("%s: exit status %d, want 2", tc.path, config.ExitStatus(err))
		case strings.Contains(err.Error(), "c2hvcnQ") || strings.Contains(err.Error(), "not base64!"):
			t.Errorf("%s: the error quotes the key file: %q", tc.path, err)
		}
	}
}

func randomKeyLines(n int) string {
	var b strings.Builder
	for range n {
		b.WriteString(NewKey() + "\n")
	}
	return b.String()
}

func FuzzOpen(f *testing.F) {
	kr := mustKeyring(f, fixedKey(1))
	s := NewSealer(kr, "p")
	// The fuzzer runs this in several processes, which must seal the same.
	copy(s.header[8:16], "one boot")
	d, _ := s.Seal(nil, []byte("seed"))
	f.Add(d)
	f.Add(d[:HeaderSize])
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		o := NewOpener(kr, "p")
		p, _, _, err := o.Open(nil, b)
		if err == nil && !bytes.Equal(b, d) {
			t.Errorf("forged datagram opened to %q", p)
		}
	})
}

// FuzzStream fuzzes a server's input, both during the handshake and after it.
func FuzzStream(f *testing.F) {
	kr := mustKeyring(f, fixedKey(1))
	// The salt must be the same in all processes of the fuzzer.
	salt := make([]byte, 64)
	var sent bytes.Buffer
	client := newStream(&sent, kr, kr.sealingKey(), formatSIV, salt, "p", true)
	frames := []string{"first", "", "third"}
	for _, frame := range frames {
		if err := client.Write([]byte(frame)); err != nil {
			f.Fatal(err)
		}
	}
	hello := append([]byte{byte(formatSIV), 0, 0, 0}, binary.BigEndian.AppendUint32(nil, kr.sealingKey().id)...)
	f.Add(sent.Bytes())
	f.Add(append(append(hello, salt[:32]...), sent.Bytes()...))
	f.Fuzz(func(t *testing.T, b []byte) {
		conn := func() io.ReadWriter {
			return struct {
				io.Reader
				io.Writer
			}{bytes.NewReader(b), io.Discard}
		}
		s := newStream(conn(), kr, kr.sealingKey(), formatSIV, salt, "p", false)
		for i := 0; ; i++ {
			p, err := s.Read()
			if err != nil {
				break
			}
			if i >= len(frames) || string(p) != frames[i] {
				t.Fatalf("frame %d is %q, which nobody sealed", i, p)
			}
		}
		// The server's half of the salt is random.
		if s, err := Server(conn(), kr, "p"); err == nil {
			if p, err := s.Read(); err == nil {
				t.Fatalf("a stream of another time opened to %q", p)
			}
		}
	})
}

func FuzzKeyring(f *testing.F) {
	f.Add([]byte(fixedKey(1) + "\n#x\n" + fixedKey(2)))
	f.Add([]byte("\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if kr, err := ParseKeyring(b); err == nil && (len(kr.current.Load().keys) == 0 || len(kr.current.Load().keys) > MaxKeys) {
			t.Errorf("accepted %d keys", len(kr.current.Load().keys))
		}
	})
}

func BenchmarkSealOpen(b *testing.B) {
	kr := mustKeyring(b, fixedKey(1))
	s, o := NewSealer(kr, "p"), NewOpener(kr, "p")
	plain := make([]byte, 1400)
	d, _ := s.Seal(nil, plain)
	out, _, _, err := o.Open(nil, d)
	if err != nil {
		b.Fatal(err)
	}
	b.SetBytes(int64(len(plain)))
	b.ReportAllocs()
	for b.Loop() {
		d, _ = s.Seal(d[:0], plain)
		if out, _, _, err = o.Open(out[:0], d); err != nil {
			b.Fatal(err)
		}
	}
}

func TestKeyFileSeedIsValidatedAndCannotDecrypt(t *testing.T) {
	a, b := NewKey(), NewKey()
	for _, c := range []struct{ name, text, want string }{
		{"a seed alone", "seed " + a, "holds no key"},
		{"two seeds", a + "\nseed " + a + "\nseed " + b, "line 3 is a second seed"},
		{"a seed that is no key", a + "\nseed x", "line 2 is not a base64 key"},
	} {
		if _, err := ParseKeyring([]byte(c.text)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
	kr, err := ParseKeyring([]byte(a + "\nseed " + b))
	if err != nil {
		t.Fatal(err)
	}
	sealed, _ := NewSealer(mustKeyring(t, b), "x").Seal(nil, nil)
	if _, _, _, err := NewOpener(kr, "x").Open(nil, sealed); err != ErrUnknownKey {
		t.Errorf("the seed opens: %v", err)
	}
}

// A Sealer that changes its key keeps its boot ID. An Opener with both keys opens its
// datagrams throughout.
func TestReplaceRotatesWithoutChangingBootID(t *testing.T) {
	a, b := NewKey(), NewKey()
	s, o := NewSealer(mustKeyring(t, a), "x"), NewOpener(mustKeyring(t, a), "x")
	boot := s.BootID()
	open := func(want error) {
		t.Helper()
		d, _ := s.Seal(nil, []byte("text"))
		p, from, _, err := o.Open(nil, d)
		if err != want || err == nil && (string(p) != "text" || from != boot) {
			t.Errorf("opened %q of %x: %v", p, from, err)
		}
	}
	open(nil)
	o.keyring.Replace(mustKeyring(t, a+"\n"+b))
	open(nil)
	s.keyring.Replace(mustKeyring(t, b+"\n"+a))
	open(nil)
	o.keyring.Replace(mustKeyring(t, b))
	open(nil)
	s.keyring.Replace(mustKeyring(t, a))
	open(ErrUnknownKey)
}

// A key file of another user is refused: that user could read and change it.
func TestKeyFileOfAnotherUserIsRefused(t *testing.T) {
	need.Root(t)
	need.Capabilities(t, unix.CAP_CHOWN)
	path := filepath.Join(t.TempDir(), "cluster.key")
	if err := os.WriteFile(path, []byte(NewKey()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const nobody = 65534
	if err := os.Chown(path, nobody, -1); err != nil {
		t.Fatal(err)
	}
	if _, err := LoadKeyring(path); config.ExitStatus(err) != 2 || !strings.Contains(err.Error(), "chown root") {
		t.Errorf("got %v, want bad input that says what to do", err)
	}
}

// A key file has the same keys in the encodings of PowerShell, Notepad and older editors.
func TestKeyFileAcceptsAnyEncodingAndLineEnding(t *testing.T) {
	text := "# ours\n" + NewKey() + "\nseed " + NewKey() + "\n"
	want, err := ParseKeyring([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	utf16 := "\xff\xfe"
	for _, c := range text {
		utf16 += string(c) + "\x00"
	}
	for _, saved := range []string{"\ufeff" + text, utf16, strings.ReplaceAll(text, "\n", "\r\n"), strings.ReplaceAll(text, "\n", "\r")} {
		if kr, err := ParseKeyring([]byte(saved)); err != nil || !kr.Equal(want) {
			t.Errorf("%q: another keyring, %v", saved, err)
		}
	}
}
