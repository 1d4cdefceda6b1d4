package seal

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"io"
	"testing"

	"saru/test/lib/fixture/vectors"
)

func vectorKeys(t *testing.T, v *vectors.Vectors) *Keyring {
	t.Helper()
	kr, err := ParseKeyring([]byte(base64.StdEncoding.EncodeToString(v.Bytes("secret"))))
	if err != nil {
		t.Fatal(err)
	}
	return kr
}

func checkVector(t *testing.T, what string, got, want []byte) {
	t.Helper()
	if !bytes.Equal(got, want) {
		t.Errorf("%s is %x, the document says %x", what, got, want)
	}
}

// The keys, the datagram and the stream match the examples in docs/internals/vectors.md.
func TestSealingMatchesDocumentedVectors(t *testing.T) {
	v := vectors.Load(t, "../../docs/internals/vectors.md", vectors.Sealed)
	kr := vectorKeys(t, v)
	k := kr.sealingKey()
	checkVector(t, "the key id", binary.BigEndian.AppendUint32(nil, k.id), v.Bytes("key id"))
	checkVector(t, "the gossip's key", kr.Derive("gossip", 32)[0], v.Bytes("gossip key"))
	checkVector(t, "the hash seed", kr.DeriveSeed("hash seed", 4), v.Bytes("hash seed"))

	purpose, boot := v.Text("datagram purpose"), v.Bytes("boot")
	checkVector(t, "the datagrams' key", deriveKey(k, boot, "saru v2 "+purpose, 64), v.Bytes("datagram key"))
	s := NewSealer(kr, purpose)
	copy(s.header[8:16], boot)
	datagram, _ := s.Seal(nil, v.Bytes("records"))
	checkVector(t, "the datagram", datagram, v.Bytes("datagram"))
	plain, from, seq, err := NewOpener(kr, purpose).Open(nil, v.Bytes("datagram"))
	if err != nil || from != BootID(boot) || seq != 1 {
		t.Errorf("the datagram opens as %d of %x: %v", seq, from, err)
	}
	checkVector(t, "what the datagram says", plain, v.Bytes("records"))

	testStreamVectors(t, v, kr)
}

func testStreamVectors(t *testing.T, v *vectors.Vectors, kr *Keyring) {
	k, purpose := kr.sealingKey(), v.Text("stream purpose")
	salt := append(v.Bytes("client's random"), v.Bytes("server's random")...)
	var c2s, s2c bytes.Buffer
	client := newStream(duplex{&s2c, &c2s}, kr, k, formatSIV, salt, purpose, true)
	server := newStream(duplex{&c2s, &s2c}, kr, k, formatSIV, salt, purpose, false)
	if err := server.Write(nil); err != nil {
		t.Fatal(err)
	}
	if err := client.Write(v.Bytes("pull")); err != nil {
		t.Fatal(err)
	}
	checkVector(t, "the server's frame", s2c.Bytes(), v.Bytes("server's frame"))
	checkVector(t, "the client's frame", c2s.Bytes(), v.Bytes("client's frame"))
	checkVector(t, "the client's key", deriveKey(k, salt, "saru v2 "+purpose+" client to server", 64), v.Bytes("client's key"))
	checkVector(t, "the server's key", deriveKey(k, salt, "saru v2 "+purpose+" server to client", 64), v.Bytes("server's key"))
	testHelloVector(t, v, kr)
}

// The test cannot choose the handshake's random bytes. So it sends the document's hello to the
// server, and compares the client's hello without its random bytes.
func testHelloVector(t *testing.T, v *vectors.Vectors, kr *Keyring) {
	hello, random, purpose := v.Bytes("hello"), v.Bytes("client's random"), v.Text("stream purpose")
	checkVector(t, "the hello's random", hello[len(hello)-len(random):], random)
	var sent bytes.Buffer
	if _, err := Client(duplex{&bytes.Buffer{}, &sent}, kr, purpose); err == nil {
		t.Error("a client that was not answered has a stream")
	}
	checkVector(t, "the hello's head", sent.Bytes()[:8], hello[:8])
	if sent.Len() != len(hello) {
		t.Errorf("a hello has %d bytes, the document's %d", sent.Len(), len(hello))
	}

	var answer bytes.Buffer
	server, err := Server(duplex{bytes.NewBuffer(hello), &answer}, kr, purpose)
	if err != nil {
		t.Fatal(err)
	}
	salt := append(random, answer.Next(32)...)
	client := newStream(duplex{&answer, &answer}, kr, kr.sealingKey(), formatSIV, salt, purpose, true)
	if first, err := client.Read(); err != nil || len(first) != 0 {
		t.Errorf("the server answers with a frame of %x: %v", first, err)
	}
	if answer.Len() > 0 || server == nil {
		t.Errorf("the server's answer has %d bytes more", answer.Len())
	}
}

// A duplex is one end of a connection.
type duplex struct {
	io.Reader
	io.Writer
}
