package checker

import (
	"bytes"
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"testing/iotest"
	"time"
	"unicode"
	"unicode/utf8"

	"saru/health"
)

// A cannedConn is a server that sends its bytes, whatever it is asked.
type cannedConn struct {
	io.Reader
}

func (cannedConn) Write(b []byte) (int, error)      { return len(b), nil }
func (cannedConn) Close() error                     { return nil }
func (cannedConn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (cannedConn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (cannedConn) SetDeadline(time.Time) error      { return nil }
func (cannedConn) SetReadDeadline(time.Time) error  { return nil }
func (cannedConn) SetWriteDeadline(time.Time) error { return nil }

// FuzzServerAnswers feeds every dialogue. Only a database driver may need the session's recover.
func FuzzServerAnswers(f *testing.F) {
	checks := append(tcpDialogueChecks(":1"), udpChecks(":1")...)
	seeds := map[string]string{
		"tcp":        "not\r\nfine\r\n",
		"http":       "HTTP/1.1 103 Early\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nfine\r\n0\r\n\r\n",
		"http_proxy": "HTTP/1.1 302 Found\r\nLocation: https://www.test:1/a?b\r\n\r\n",
		"smtp":       "220-a\r\n220 b\r\n500 c\r\n250 d\r\n",
		"pop":        "+OK\r\n+OK\r\n-ERR " + password + "\r\n",
		"imap":       "* OK\r\n* CAPABILITY\r\nA OK\r\n* BYE\r\nB OK\r\n",
		"ftp":        "220\r\n331\r\n230\r\n200\r\n500\r\n227 (1,2,3,4,5,6) (|||7|)\r\n150\r\n226\r\n",
		"sip":        "SIP/2.0 100 Trying\r\n\r\nSIP/2.0 200 OK\r\n\r\n",
		"ldap":       "0\x0c\x02\x01\x01a\x07\x0a\x01\x00\x04\x00\x04\x00",
		"grpc":       "\x00\x00\x00\x04\x00\x00\x00\x00\x00" + "\x00\x00\x01\x0c\x00\x00\x00\x00\x00?" + "\x00\x00\x01\x01\x05\x00\x00\x00\x01\x88",
		"pgsql":      "R\x00\x00\x00\x08\x00\x00\x00\x00Z\x00\x00\x00\x05I",
	}
	for i, p := range checks {
		f.Add(uint8(i), []byte(seeds[p.Check.Kind]))
	}
	// This seed is a response to LDAP's StartTLS.
	for i := range checks {
		f.Add(uint8(i), []byte("0\x0c\x02\x01\x01x\x07\x0a\x01\x00\x04\x00\x04\x00"))
	}
	f.Fuzz(func(t *testing.T, which uint8, answer []byte) {
		p := checks[int(which)%len(checks)]
		cc := compileCheck(p.Check)
		cc.openConn = func(context.Context, *health.TargetCheck, string, uint16, time.Time) (net.Conn, error) {
			return cannedConn{bytes.NewReader(answer)}, nil
		}
		r := cc.run(t.Context(), p, new(runHistory))
		_, isDriver := p.Check.Protocol.(*health.SQL)
		switch {
		case r.Outcome == Inconclusive, (r.Outcome == Passed) != (r.Cause == ""),
			len(r.Cause) > maxFailureCauseBytes, !utf8.ValidString(r.Cause), strings.ContainsFunc(r.Cause, unicode.IsControl),
			len(cc.secretsToRedact) > 0 && strings.Contains(r.Cause, password),
			!isDriver && strings.Contains(r.Cause, "unreadable answer"):
			t.Errorf("%s %v: %q", p.Check.Kind, r.Outcome, r.Cause)
		}
	})
}

func FuzzGRPCMessages(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x00\x02\x08\x01"))
	f.Add([]byte("\x00\x00\x00\x00\x05\x12\x01a\x08\x02"))
	f.Fuzz(func(t *testing.T, body []byte) {
		if grpcHealthError(body) == nil && (len(body) < 7 || !bytes.ContainsAny(body[grpcMessagePrefixSize:], "\x01\x81")) {
			t.Error("passed without the status SERVING")
		}
	})
}

// The filter passes whole frames of the known types, however the reads are cut.
func FuzzFrameFilter(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x04\x00\x00\x00\x00\x00" + "\x00\x00\x01\x0c\x00\x00\x00\x00\x00?" + "\x00\x00\x01\x00\x00\x00\x00\x00\x01!"))
	f.Fuzz(func(t *testing.T, frames []byte) {
		got, _ := io.ReadAll(&http2FrameFilter{Conn: cannedConn{bytes.NewReader(frames)}})
		inBytes, _ := io.ReadAll(iotest.OneByteReader(&http2FrameFilter{Conn: cannedConn{iotest.OneByteReader(bytes.NewReader(frames))}}))
		if !bytes.Equal(got, inBytes) {
			t.Errorf("%x, but %x byte by byte", got, inBytes)
		}
		for len(got) >= http2FrameHeaderSize {
			if got[3] == http2FramePriority || got[3] > http2FrameContinuation {
				t.Errorf("passed a frame of type %d", got[3])
			}
			got = got[min(len(got), http2FrameHeaderSize+int(got[0])<<16+int(got[1])<<8+int(got[2])):]
		}
	})
}

func FuzzForgedPackets(f *testing.F) {
	request := buildRADIUSRequest(&health.RADIUS{User: "ann", Secret: password})
	request[1] = 0
	f.Add(append([]byte{radiusAccessAccept, 0, 0, radiusAttributesOffset}, make([]byte, 16)...))
	f.Add([]byte("\x00token"))
	f.Fuzz(func(t *testing.T, packet []byte) {
		if verifyRADIUSAnswer(request, packet, []byte(password)) == nil {
			t.Error("accepted without the secret")
		}
		if isEchoReply(packet, 0, []byte("token")) && len(packet) < 8+len("token") {
			t.Error("an echo reply without a header")
		}
	})
}
