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
	// maxBytesReadPerConn bounds all that is read from one connection.
	maxBytesReadPerConn = 4 << 20
	// maxContentBytes bounds a page or a file. The rest is not read.
	maxContentBytes = 1 << 20
	// maxDatagramBytes bounds a datagram. The rest is cut off.
	maxDatagramBytes = 8 << 10
)

var errAnswerTooLong = errors.New("the answer is too long")

// A readLimitedConn fails with errAnswerTooLong once bytesLeft bytes have been read from it.
type readLimitedConn struct {
	net.Conn
	bytesLeft int
}

func (c *readLimitedConn) Read(b []byte) (int, error) {
	if c.bytesLeft <= 0 {
		return 0, errAnswerTooLong
	}
	n, err := c.Conn.Read(b)
	c.bytesLeft -= n
	return n, err
}

// A textStream is a connection that speaks a text protocol.
type textStream struct {
	*bufio.Reader
	conn readLimitedConn

	// writeBuffer and simpleResponse are fields so that the next run, which takes the stream
	// from streamPool, can reuse their memory.
	writeBuffer    []byte
	simpleResponse simpleResponse
}

var streamPool = sync.Pool{New: func() any { return &textStream{Reader: bufio.NewReaderSize(nil, maxDatagramBytes)} }}

// newStream returns a textStream that is valid until the session ends.
func (s *session) newStream(conn net.Conn) *textStream {
	st := streamPool.Get().(*textStream)
	st.conn = readLimitedConn{conn, maxBytesReadPerConn}
	st.Reset(&st.conn)
	s.addCleanup(func() {
		st.conn.Conn = nil
		streamPool.Put(st)
	})
	return st
}

// dialGreetingServer connects to a server that speaks first.
func (s *session) dialGreetingServer() (*textStream, error) {
	conn, err := s.dialWithImplicitTLS()
	if err != nil {
		return nil, err
	}
	s.currentStep = "greeting"
	return s.newStream(conn), nil
}

// send writes a command, unless it is empty.
func (st *textStream) send(command string) error {
	if command == "" {
		return nil
	}
	return st.writeAll(command, "\r\n")
}

// writeAll sends the texts in one write.
func (st *textStream) writeAll(texts ...string) error {
	st.writeBuffer = st.writeBuffer[:0]
	for _, text := range texts {
		st.writeBuffer = append(st.writeBuffer, text...)
	}
	_, err := st.conn.Write(st.writeBuffer)
	return err
}

// readLine reads a line, and returns it without its end.
func (st *textStream) readLine() (string, error) {
	line, err := st.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		err = errAnswerTooLong
	}
	return strings.TrimRight(string(line), "\r\n"), err
}

// A badReplyError is a complete reply of the server that fails the check, such as the HTTP
// status 503. Its value is the reply's text.
type badReplyError string

func (r badReplyError) Error() string { return fmt.Sprintf(`the server answered "%s"`, string(r)) }

func isBadReply(err error) bool {
	_, is := errors.AsType[badReplyError](err)
	return is
}

// runCommand sends a command and returns the last line of the reply. The error is a badReplyError
// unless that line begins with want. A reply that begins like "250-" goes on up to a line like
// "250 text" (RFC 959, section 4.2; RFC 5321, section 4.2.1). Package textproto would refuse a
// code without a text, which RFC 5321 allows, and would not limit a line.
func (st *textStream) runCommand(command, want string) (string, error) {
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
		err = badReplyError(line)
	}
	return line, err
}

// requireReply is like command, for callers that do not need the reply's text.
func (st *textStream) requireReply(command, want string) error {
	_, err := st.runCommand(command, want)
	return err
}

// quit sends QUIT, so that the server does not log a lost connection. Its failure does not
// fail the check.
func (st *textStream) quit() { _ = st.requireReply("QUIT", "") }

var contentBufferPool = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// readLimitedContent reads up to maxContentBytes bytes. They are valid until the session ends.
func (s *session) readLimitedContent(r io.Reader) ([]byte, error) {
	b := contentBufferPool.Get().(*bytes.Buffer)
	b.Reset()
	s.addCleanup(func() { contentBufferPool.Put(b) })
	_, err := b.ReadFrom(io.LimitReader(r, maxContentBytes))
	return b.Bytes(), err
}

// urlHost returns an address as it stands in a URL.
func urlHost(addr netip.Addr) string {
	if addr.Is6() {
		return "[" + addr.WithZone("").String() + "]"
	}
	return addr.String()
}
