package seal

import (
	"encoding/binary"
	"fmt"
	"io"
)

// MaxFrame is the largest plaintext of one frame of a Stream, in bytes.
const MaxFrame = 64 << 10

const (
	// clientHelloSize is the size of the client's first message: the format with padding, the key's ID
	// and a salt.
	clientHelloSize = 4 + 4 + 32

	// A frame's header is its size and its number. Only the size is sent.
	frameSizeField  = 4
	frameHeaderSize = frameSizeField + 8
)

// A Stream is a sealed connection of frames over a byte stream such as TCP.
//
// docs/internals/formats.md, "Sealed streams", draws the handshake and the frames. One goroutine
// may read while another writes. Both fail with ErrUnknownKey once the key of the handshake has
// left the keyring.
type Stream struct {
	keyring                 *Keyring
	key                     *clusterKey
	rw                      io.ReadWriter
	readCipher, writeCipher directionCipher
	inBuf                   []byte
	outBuf                  []byte
	plainBuf                []byte
}

// A directionCipher is the cipher state of one direction of a Stream.
type directionCipher struct {
	messageCipher
	header [frameHeaderSize]byte
	seq    uint64
}

func (c *directionCipher) nextHeader(sealedSize int) []byte {
	c.seq++
	binary.BigEndian.PutUint32(c.header[:], uint32(sealedSize))
	binary.BigEndian.PutUint64(c.header[frameSizeField:], c.seq)
	return c.header[:]
}

// Client opens a Stream as the side that connected. The caller sets deadlines.
func Client(rw io.ReadWriter, kr *Keyring, purpose string) (*Stream, error) {
	k, f := kr.sealingKey(), kr.sealingFormat()
	var salt [64]byte
	drawUnique(salt[:32])
	var hello [clientHelloSize]byte
	hello[0] = byte(f)
	binary.BigEndian.PutUint32(hello[4:], k.id)
	copy(hello[8:], salt[:32])
	if _, err := rw.Write(hello[:]); err != nil {
		return nil, fmt.Errorf("sealed stream: hello: %w", err)
	}
	if _, err := io.ReadFull(rw, salt[32:]); err != nil {
		return nil, fmt.Errorf("sealed stream: the server closed at hello, as it does for a key it does not have: %w", err)
	}
	s := newStream(rw, kr, k, f, salt[:], purpose, true)
	switch p, err := s.Read(); {
	case err != nil:
		return nil, fmt.Errorf("sealed stream: the server's first frame: %w", err)
	case len(p) != 0:
		return nil, ErrForged
	}
	return s, nil
}

// Server opens a Stream as the side that accepted. The caller sets deadlines.
// The client has proved that it holds the key once its first frame was read.
func Server(rw io.ReadWriter, kr *Keyring, purpose string) (*Stream, error) {
	var hello [clientHelloSize]byte
	if _, err := io.ReadFull(rw, hello[:]); err != nil {
		return nil, fmt.Errorf("sealed stream: hello: %w", err)
	}
	f := format(hello[0])
	if !f.isKnown() {
		return nil, ErrVersion
	}
	k := kr.current.Load().keyByID(binary.BigEndian.Uint32(hello[4:]))
	if k == nil {
		return nil, ErrUnknownKey
	}
	var salt [64]byte
	copy(salt[:32], hello[8:])
	drawUnique(salt[32:])
	if _, err := rw.Write(salt[32:]); err != nil {
		return nil, fmt.Errorf("sealed stream: hello: %w", err)
	}
	s := newStream(rw, kr, k, f, salt[:], purpose, false)
	return s, s.Write(nil)
}

func newStream(rw io.ReadWriter, kr *Keyring, k *clusterKey, f format, salt []byte, purpose string, client bool) *Stream {
	s := &Stream{rw: rw, keyring: kr, key: k}
	c2s := newCipher(f, k, salt, purpose+" client to server")
	s2c := newCipher(f, k, salt, purpose+" server to client")
	if client {
		s.writeCipher.messageCipher, s.readCipher.messageCipher = c2s, s2c
	} else {
		s.writeCipher.messageCipher, s.readCipher.messageCipher = s2c, c2s
	}
	return s
}

// Write sends p, at most MaxFrame bytes, as one frame.
func (s *Stream) Write(p []byte) error {
	if len(p) > MaxFrame {
		return fmt.Errorf("sealed stream: frame of %d bytes is over %d", len(p), MaxFrame)
	}
	if !s.keyring.current.Load().has(s.key) {
		return ErrUnknownKey
	}
	header := s.writeCipher.nextHeader(len(p) + authTagSize)
	s.outBuf = s.writeCipher.seal(append(s.outBuf[:0], header[:frameSizeField]...), p, header)
	_, err := s.rw.Write(s.outBuf)
	return err
}

// Read returns the next frame's plaintext, valid until the next Read.
func (s *Stream) Read() ([]byte, error) {
	var head [frameSizeField]byte
	if _, err := io.ReadFull(s.rw, head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n < authTagSize || n > MaxFrame+authTagSize {
		return nil, ErrForged
	}
	if cap(s.inBuf) < int(n) {
		s.inBuf = make([]byte, n)
	}
	s.inBuf = s.inBuf[:n]
	if _, err := io.ReadFull(s.rw, s.inBuf); err != nil {
		return nil, err
	}
	if !s.keyring.current.Load().has(s.key) {
		return nil, ErrUnknownKey
	}
	p, err := s.readCipher.open(s.plainBuf[:0], s.inBuf, s.readCipher.nextHeader(len(s.inBuf)))
	if err != nil {
		return nil, ErrForged
	}
	s.plainBuf = p
	return p, nil
}
