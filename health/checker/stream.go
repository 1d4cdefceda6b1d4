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

// These limit what a server sends, in bytes.
const (
	// maxConnBytes bounds all that is read from one connection.
	maxConnBytes = 4 << 20
	// maxContent bounds a page or a file. The rest is not read.
	maxContent = 1 << 20
	// maxDatagram bounds a datagram. The rest is cut off.
	maxDatagram = 8 << 10
)

var errTooLong = errors.New("the answer is too long")

// A readLimitedConn fails with errAnswerTooLong once bytesLeft bytes have been read from it.
type boundedConn struct {
	net.Conn
	bytesLeft int
}

func (c *boundedConn) Read(b []byte) (int, error) {
	if c.bytesLeft <= 0 {
		return 0, errTooLong
	}
	n, err := c.Conn.Read(b)
	c.bytesLeft -= n
	return n, err
}

// A stream is a connection that speaks a text protocol.
type stream struct {
	*bufio.Reader
	conn boundedConn

	// writeBuffer and simpleResponse are fields so that the next run, which takes the stream
	// from streamPool, can reuse their memory.
	output []byte
	simple simpleResponse
}

var streams = sync.Pool{New: func() any { return &stream{Reader: bufio.NewReaderSize(nil, maxDatagram)} }}

// newStream returns a stream that is valid until the session ends.
func (s *session) newStream(conn net.Conn) *stream {
	st := streams.Get().(*stream)
	st.conn = boundedConn{conn, maxConnBytes}
	st.Reset(&st.conn)
	s.atEnd(func() {
		st.conn.Conn = nil
		streams.Put(st)
	})
	return st
}

// dialForGreeting connects to a server that speaks first.
func (s *session) dialForGreeting() (*stream, error) {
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

// readLine reads a line, and returns it without its end.
func (st *stream) readLine() (string, error) {
	line, err := st.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		err = errTooLong
	}
	return strings.TrimRight(string(line), "\r\n"), err
}

// A badReplyError is a complete reply of the server that fails the check, such as the HTTP
// status 503. Its value is the reply's text.
type refusal string

func (r refusal) Error() string { return fmt.Sprintf(`the server answered "%s"`, string(r)) }

func isRefusal(err error) bool {
	_, is := errors.AsType[refusal](err)
	return is
}

// command sends a command and returns the last line of the reply. The error is a refusal
// unless that line begins with want. A reply that begins like "250-" goes on up to a line like
// "250 text" (RFC 959, section 4.2; RFC 5321, section 4.2.1). Package textproto would refuse a
// code without a text, which RFC 5321 allows, and would not limit a line.
func (st *stream) command(command, want string) (string, error) {
	if err := st.send(command); err != nil {
		return "", err
	}
	line, err := st.readLine()
	if code, _, is := strings.Cut(line, "-"); is && len(code) == 3 && strings.Trim(code, "0123456789") == "" {
		for err == nil && line != code && !strings.HasPrefix(line, code+" ") {
			line, err = st.readLine()
		}
	}
	if err == nil && !strings.HasPrefix(line, want) {
		err = refusal(line)
	}
	return line, err
}

// requireReply is like command, for callers that do not need the reply's text.
func (st *stream) requireReply(command, want string) error {
	_, err := st.command(command, want)
	return err
}

// quit sends QUIT, so that the server does not log a lost connection. Its failure does not
// fail the check.
func (st *stream) quit() { _ = st.requireReply("QUIT", "") }

var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// readContent reads up to maxContent bytes. They are valid until the session ends.
func (s *session) readContent(r io.Reader) ([]byte, error) {
	b := buffers.Get().(*bytes.Buffer)
	b.Reset()
	s.atEnd(func() { buffers.Put(b) })
	_, err := b.ReadFrom(io.LimitReader(r, maxContent))
	return b.Bytes(), err
}

// urlHost returns an address as it stands in a URL.
func urlHost(addr netip.Addr) string {
	if addr.Is6() {
		return "[" + addr.WithZone("").String() + "]"
	}
	return addr.String()
}
