package checker

import (
	"cmp"
	"net"
	"time"

	"saru/health"
	"saru/internal/hexbytes"
)

// The waits between two copies of a datagram are SIP's T1 and T2 (RFC 3261, section
// 17.1.2.2). DNS and RADIUS also leave repeats to the client (RFC 1035, section 4.2.1;
// RFC 5080, section 2.2.1).
const (
	firstResend   = 500 * time.Millisecond
	longestResend = 4 * time.Second
)

// A resendingConn sends its last datagram again while a Read waits for the answer.
type resendingConn struct {
	net.Conn
	request        []byte
	wait           time.Duration
	next, deadline time.Time
}

// request connects and sends a request that has an answer. Over UDP, reading from the
// connection repeats the request until the timeout.
func (s *session) request(network string, text []byte) (net.Conn, error) {
	conn, err := s.dialResending(network)
	if err == nil {
		_, err = conn.Write(text)
	}
	return conn, err
}

func (s *session) dialResending(network string) (net.Conn, error) {
	conn, err := s.dial(network)
	if err != nil || network != "udp" {
		return conn, err
	}
	return &resendingConn{Conn: conn, wait: min(firstResend, s.Probe.Check.Timeout/2), deadline: s.deadline}, nil
}

func (c *resendingConn) Write(b []byte) (int, error) {
	c.request, c.next = append(c.request[:0], b...), time.Now().Add(c.wait)
	return c.Conn.Write(b)
}

func (c *resendingConn) Read(b []byte) (int, error) {
	for {
		until := c.next
		if until.After(c.deadline) {
			until = c.deadline
		}
		if err := c.SetReadDeadline(until); err != nil {
			return 0, err
		}
		n, err := c.Conn.Read(b)
		if !isTimeout(err) || until.Equal(c.deadline) {
			return n, err
		}
		c.wait = min(2*c.wait, longestResend)
		if _, err := c.Write(c.request); err != nil {
			return 0, err
		}
	}
}

func wantsReply(p *health.UDP) bool { return p.Reply || p.Expect != "" || p.ExpectHex != "" }

// sendPayload repeats the datagram of a udp check only if silence would fail the check.
func (s *session) sendPayload(p *health.UDP, payload []byte) (net.Conn, error) {
	if wantsReply(p) {
		return s.request("udp", payload)
	}
	return s.say("udp", payload)
}

func (s *session) expectedDatagram(p *health.UDP, answer []byte) error {
	prefix, _ := hexbytes.ParsePrefix(p.ExpectHex) // validated
	return cmp.Or(s.expected(answer), beginsWith(answer, prefix))
}
