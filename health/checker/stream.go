package checker

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
)

// Limits on what a server sends, in bytes.
const (
	maxAnswer   = 4 << 20 // of one connection
	maxContent  = 1 << 20 // of a page or file; the rest is not read
	maxDatagram = 8 << 10 // the rest is cut off
)

var errTooLong = errors.New("the answer is too long")

// A boundedConn fails with errTooLong once it has read its allowance.
type boundedConn struct {
	net.Conn
	left int
}

func (c *boundedConn) Read(b []byte) (int, error) {
	if c.left <= 0 {
		return 0, errTooLong
	}
	n, err := c.Conn.Read(b)
	c.left -= n
	return n, err
}

// A stream is a connection that speaks a text protocol.
type stream struct {
	*bufio.Reader
	conn boundedConn

	// These are here so that the next run can use their memory.
	output []byte
	usual  usualResponse
}

var streams = sync.Pool{New: func() any { return &stream{Reader: bufio.NewReaderSize(nil, maxDatagram)} }}

// newStream returns a stream that is valid until the session ends.
func (s *session) newStream(conn net.Conn) *stream {
	st := streams.Get().(*stream)
	st.conn = boundedConn{conn, maxAnswer}
	st.Reset(&st.conn)
	s.atEnd(func() {
		st.conn.Conn = nil
		streams.Put(st)
	})
	return st
}

// greeted connects to a server that speaks first.
func (s *session) greeted() (*stream, error) {
	conn, err := s.dialService()
	if err != nil {
		return nil, err
	}
	s.step = "greeting"
	return s.newStream(conn), nil
}

// send writes a command, unless it is empty.
func (st *stream) send(command string) error {
	if command == "" {
		return nil
	}
	return st.writeAll(command, "\r\n")
}

// writeAll sends the texts in one write.
func (st *stream) writeAll(texts ...string) error {
	st.output = st.output[:0]
	for _, text := range texts {
		st.output = append(st.output, text...)
	}
	_, err := st.conn.Write(st.output)
	return err
}

// line reads a line, and returns it without its end.
func (st *stream) line() (string, error) {
	line, err := st.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		err = errTooLong
	}
	return strings.TrimRight(string(line), "\r\n"), err
}

// A refusal is a server's complete but unwanted reply.
type refusal string

func (r refusal) Error() string { return fmt.Sprintf(`the server answered "%s"`, string(r)) }

func isRefusal(err error) bool {
	_, is := errors.AsType[refusal](err)
	return is
}

// ask sends a command and returns the last line of the reply. The error is a refusal
// unless that line begins with want. A reply that begins like "250-" goes on up to a line
// like "250 text" (RFC 959, section 4.2; RFC 5321, section 4.2.1). Package textproto
// would refuse a code without a text, which RFC 5321 allows, and not limit a line.
func (st *stream) ask(command, want string) (string, error) {
	if err := st.send(command); err != nil {
		return "", err
	}
	line, err := st.line()
	if code, _, is := strings.Cut(line, "-"); is && len(code) == 3 && strings.Trim(code, "0123456789") == "" {
		for err == nil && line != code && !strings.HasPrefix(line, code+" ") {
			line, err = st.line()
		}
	}
	if err == nil && !strings.HasPrefix(line, want) {
		err = refusal(line)
	}
	return line, err
}

// require is ask for callers that need no reply.
func (st *stream) require(command, want string) error {
	_, err := st.ask(command, want)
	return err
}

// quit spares the server's log a lost connection. Its failure does not fail the check.
func (st *stream) quit() { _ = st.require("QUIT", "") }

var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// content reads up to maxContent bytes. They are valid until the session ends.
func (s *session) content(r io.Reader) ([]byte, error) {
	b := buffers.Get().(*bytes.Buffer)
	b.Reset()
	s.atEnd(func() { buffers.Put(b) })
	_, err := b.ReadFrom(io.LimitReader(r, maxContent))
	return b.Bytes(), err
}

// bracketed returns an address as it stands in a URL.
func bracketed(addr netip.Addr) string {
	if addr.Is6() {
		return "[" + addr.WithZone("").String() + "]"
	}
	return addr.String()
}
