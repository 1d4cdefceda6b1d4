package checker

import (
	"errors"
	"io"

	"saru/health"
)

// tcp follows ldirectord's check_simpletcp: it closes its sending side, and without a
// pattern any line passes. With TLS the sending side stays open, and without a text and
// a pattern the handshake is the whole check.
func (s *session) tcp(p *health.TCP) error {
	conn, err := s.dialTCP(p.TLS != nil, "")
	if err != nil || p.TLS != nil && p.Send == "" && p.Expect == "" {
		return err
	}
	s.step = ""
	if _, err := io.WriteString(conn, p.Send); err != nil {
		return err
	}
	if file, is := conn.(fileConn); is {
		file.closeWrite()
	}
	st := s.newStream(conn)
	var first []byte
	for !s.overdue() {
		line, err := st.ReadBytes('\n')
		if len(line) > 0 && s.expected(line) == nil {
			return nil
		}
		if first == nil {
			first = line
		}
		if errors.Is(err, io.EOF) && len(first) > 0 {
			break
		} else if err != nil {
			return err
		}
	}
	return s.mismatch(first)
}
