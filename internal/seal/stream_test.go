package seal

import (
	"bytes"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
)

func TestStreamCarriesFramesUpToMaxFrame(t *testing.T) {
	kr := mustKeyring(t, fixedKey(1))
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	got := make(chan error, 1)
	big := bytes.Repeat([]byte("0123456789abcdef"), MaxFrame/16)
	go func() {
		s, err := Server(b, kr, "bulk")
		if err == nil {
			var p []byte
			if p, err = s.Read(); err == nil {
				err = s.Write(p)
			}
		}
		got <- err
	}()
	c, err := Client(a, kr, "bulk")
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Write(big); err != nil {
		t.Fatal(err)
	}
	p, err := c.Read()
	if err != nil || !bytes.Equal(p, big) {
		t.Fatalf("echo of %d bytes: got %d, %v", len(big), len(p), err)
	}
	if err := <-got; err != nil {
		t.Fatal(err)
	}
	if err := c.Write(append(big, 0)); err == nil {
		t.Error("a frame over MaxFrame was sent")
	}
}

func TestStreamRefusesWrongKeyOrPurpose(t *testing.T) {
	for _, tc := range []struct {
		name           string
		client, server *Keyring
		cp, sp         string
		want           error
	}{
		{"foreign key", mustKeyring(t, fixedKey(2)), mustKeyring(t, fixedKey(1)), "p", "p", ErrUnknownKey},
		{"other purpose", mustKeyring(t, fixedKey(1)), mustKeyring(t, fixedKey(1)), "p", "q", nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			a, b := net.Pipe()
			got := make(chan error, 1)
			go func() {
				_, err := Server(b, tc.server, tc.sp)
				b.Close()
				got <- err
			}()
			if _, err := Client(a, tc.client, tc.cp); err == nil {
				t.Error("the client accepted the server")
			}
			a.Close()
			if err := <-got; tc.want != nil && !errors.Is(err, tc.want) {
				t.Errorf("server: %v, want %v", err, tc.want)
			}
		})
	}
}

// A server that closes the connection during the handshake is not reported as a forgery.
func TestTruncatedHandshakeIsEOFNotForgery(t *testing.T) {
	for sent, want := range map[int]error{0: io.EOF, 31: io.ErrUnexpectedEOF, 32: io.EOF, 34: io.ErrUnexpectedEOF} {
		a, b := net.Pipe()
		go func() {
			defer b.Close()
			io.ReadFull(b, make([]byte, clientHelloSize))
			b.Write(make([]byte, sent))
		}()
		_, err := Client(a, mustKeyring(t, fixedKey(1)), "p")
		if !errors.Is(err, want) || errors.Is(err, ErrForged) || strings.Contains(err.Error(), "\n") {
			t.Errorf("after %d bytes: %v, want one line about %v", sent, err, want)
		}
		a.Close()
	}
}
