package checker

import (
	"encoding/hex"
	"errors"
	"io"
	"net"

	"golang.org/x/sys/unix"

	"saru/health"
)

// connect answers the server's SYN-ACK with a reset. That does not wake the server's program.
// At 1,000 checks a second, orderly closes would also keep 60,000 sockets in TIME_WAIT.
func (s *session) connect() error {
	if s.Probe.Check.ProxyProtocol != "" {
		return s.connectWithProxyHeader()
	}
	s.step = "connect"
	sock, err := newSocket(s.Probe, unix.SOCK_STREAM, unix.IPPROTO_TCP, s.Probe.Target.Port())
	if err != nil {
		return err
	}
	sock.resetOnClose()
	sock.delayLastACK()
	var conn net.Conn
	if err = sock.connect(); err != unix.EALREADY {
		sock.close()
	} else if conn, err = sock.establish(s.ctx, s.deadline); err == nil {
		conn.Close()
	}
	if err == unix.ECONNRESET || err == unix.EPIPE { // the server accepted, and was quicker to close
		return nil
	}
	return err
}

// say connects and sends a text.
func (s *session) say(network string, text []byte) (net.Conn, error) {
	conn, err := s.dial(network)
	if err == nil {
		_, err = conn.Write(text)
	}
	return conn, err
}

func (s *session) udp(p *health.UDP) error {
	payload, _ := hex.DecodeString(p.Payload) // validated
	conn, err := s.sendPayload(p, payload)
	if err != nil {
		return err
	}
	answer, err := receive(conn)
	switch {
	case err == nil:
		return s.expectedDatagram(p, answer)
	case isTimeout(err) && passesBySilence(s.Probe):
		if file, is := conn.(fileConn); is { // a read that begins after the deadline does not look
			if err := file.pendingError(); err != nil {
				return err
			}
		}
		s.silent = true
		return nil
	}
	return err
}

func receive(conn net.Conn) ([]byte, error) {
	datagram := make([]byte, maxDatagram)
	n, err := conn.Read(datagram)
	if err == io.EOF { // an empty datagram
		return nil, nil
	}
	return datagram[:n], err
}

// agent reads up to CR, LF or the end of the connection.
func (s *session) agent(p *health.Agent) error {
	const maxLine = 1024
	conn, err := s.say("tcp", []byte(p.Send))
	if err != nil {
		return err
	}
	st := s.newStream(conn)
	for line := make([]byte, 0, maxLine); len(line) < maxLine; {
		c, err := st.ReadByte()
		if c == '\r' || c == '\n' || errors.Is(err, io.EOF) && len(line) > 0 {
			s.Output = string(line)
			return nil
		} else if err != nil {
			return err
		}
		line = append(line, c)
	}
	return errTooLong
}
