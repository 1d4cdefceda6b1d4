package checker

import (
	"cmp"
	"crypto/tls"
	"regexp"
	"strconv"
	"strings"
	"time"

	"saru/health"
)

// checkFTP logs in, and retrieves the file if the check names one (RFC 959, section 5.4).
func (s *session) checkFTP(p *health.FTP) error {
	st, err := s.dialGreetingServer()
	if err != nil {
		return err
	}
	if err := st.requireReply("", "220"); err != nil {
		return err
	}
	// config stays nil without TLS.
	var config *tls.Config
	if p.StartTLS {
		if st, config, err = s.ftpStartTLS(st); err != nil {
			return err
		}
	}
	s.currentStep = "login"
	reply, err := st.runCommand("USER "+cmp.Or(p.User, "anonymous"), "2")
	if isBadReply(err) && strings.HasPrefix(reply, "331") {
		err = st.requireReply("PASS "+cmp.Or(p.Password, "checkd@"), "2")
	}
	if err == nil && p.Path != "" {
		err = s.retrieveFile(st, p.Path, config)
	}
	if err == nil {
		st.quit()
	}
	return err
}

// ftpStartTLS follows RFC 4217, section 4. It also returns the configuration for the data
// connection, because servers require that connection to resume the control connection's TLS
// session.
func (s *session) ftpStartTLS(plain *textStream) (*textStream, *tls.Config, error) {
	s.currentStep = "AUTH TLS"
	config, err := s.tlsConfig("")
	if err == nil {
		err = plain.requireReply("AUTH TLS", "234")
	}
	if err != nil {
		return nil, nil, err
	}
	config.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	// Even without verification, package tls resumes no session with an expired certificate.
	if config.InsecureSkipVerify {
		config.Time = func() time.Time { return time.Unix(1, 0) }
	}
	st, err := s.startTLS(plain, config)
	return st, config, err
}

func (s *session) retrieveFile(control *textStream, path string, config *tls.Config) error {
	if config != nil { // RFC 4217, section 9
		s.currentStep = "PROT"
		for _, command := range []string{"PBSZ 0", "PROT P"} {
			if err := control.requireReply(command, "2"); err != nil {
				return err
			}
		}
	}
	s.currentStep = "passive mode"
	if err := control.requireReply("TYPE I", "2"); err != nil {
		return err
	}
	reply, err := control.runCommand("EPSV", "229")
	if isBadReply(err) {
		reply, err = control.runCommand("PASV", "227")
	}
	if err != nil {
		return err
	}
	port, ok := parsePassivePort(reply)
	if !ok {
		return badReplyError(reply)
	}
	data, err := s.dialPort("tcp", port)
	s.currentStep = "RETR"
	if err != nil {
		return err
	}
	if err := control.requireReply("RETR "+path, "1"); err != nil {
		return err
	}
	if config != nil {
		if data, err = s.handshakeTLSWithConfig(data, config); err != nil {
			return err
		}
		s.currentStep = "RETR"
	}
	content, err := s.readLimitedContent(data)
	data.Close()
	if err == nil && len(content) < maxContentBytes {
		err = control.requireReply("", "2")
	}
	if err != nil {
		return err
	}
	return s.matchExpected(content)
}

var (
	epsvReplyPattern = regexp.MustCompile(`\(\D{3}(\d+)\D\)`)       // RFC 2428, section 3
	pasvReplyPattern = regexp.MustCompile(`(?:\d+,){4}(\d+),(\d+)`) // RFC 1123, section 4.1.2.6
)

// parsePassivePort returns the data port from a reply to EPSV or PASV. It ignores the reply's
// address, which on a real server is often the VIP.
func parsePassivePort(reply string) (port uint16, ok bool) {
	if m := epsvReplyPattern.FindStringSubmatch(reply); m != nil {
		n, err := strconv.ParseUint(m[1], 10, 16)
		return uint16(n), err == nil
	}
	if m := pasvReplyPattern.FindStringSubmatch(reply); m != nil {
		high, err1 := strconv.ParseUint(m[1], 10, 8)
		low, err2 := strconv.ParseUint(m[2], 10, 8)
		return uint16(high<<8 | low), err1 == nil && err2 == nil
	}
	return 0, false
}
