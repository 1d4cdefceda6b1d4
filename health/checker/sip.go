package checker

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"

	"saru/health"
)

// sipOptionsRequestFormat is the request of RFC 3261, section 11.1, with rport from RFC 3581. The branch is
// new each time, or the server would repeat its last answer.
const sipOptionsRequestFormat = "OPTIONS sip:%[1]s SIP/2.0\r\n" +
	"Via: SIP/2.0/%[2]s %[3]s;branch=z9hG4bK%[4]s;rport\r\n" +
	"Max-Forwards: 70\r\n" +
	"To: <sip:%[1]s>\r\n" +
	"From: <sip:%[1]s>;tag=%[4]s\r\n" +
	"Call-ID: %[4]s\r\n" +
	"CSeq: 1 OPTIONS\r\n" +
	"Contact: <sip:checkd@%[3]s>\r\n" +
	"Accept: application/sdp\r\n" +
	"Content-Length: 0\r\n\r\n"

func (s *session) checkSIP(p *health.SIP) error {
	network := tcpOrUDP(p.TCP)
	conn, err := s.dialWithUDPResends(network)
	if err != nil {
		return err
	}
	s.currentStep = "OPTIONS"
	user := cmp.Or(p.User, s.Probe.Target.String())
	if _, err := fmt.Fprintf(conn, sipOptionsRequestFormat, user, strings.ToUpper(network), conn.LocalAddr(), rand.Text()); err != nil {
		return err
	}
	// The configuration was validated, so this cannot fail.
	accepted, _ := p.Statuses()
	st := s.newStream(conn)
	for provisional := false; ; {
		line, err := st.readLine()
		status, isStatus := strings.CutPrefix(line, "SIP/2.0 ")
		code, _ := strconv.Atoi(status[:min(len(status), 3)])
		switch {
		case err != nil || isStatus && inRanges(code, accepted):
			return err
		case isStatus && strings.HasPrefix(status, "1"):
			provisional = true
		case isStatus || !provisional && line != "":
			return badReplyError(status)
		}
	}
}
