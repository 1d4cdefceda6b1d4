package checker

import (
	"errors"
	"syscall"
	"time"

	"saru/health"
	"saru/internal/clientpath"
)

// A pathError is a server's fault that a path check has found. Its text must reach the verdict
// unchanged, because the remedy is looked up by the text. A late machine does not explain this
// error, because a path check gives the server its time after each packet that it sends.
type pathError clientpath.Fault

func (e pathError) Error() string { return string(e) }

func isPathError(err error) bool {
	_, is := errors.AsType[pathError](err)
	return is
}

// testsUDPPath reports whether a path check learns of a closed port only by an ICMP error.
func testsUDPPath(p *health.TargetCheck) bool {
	_, is := p.Check.Protocol.(*health.Path)
	return is && p.Service.Protocol == "udp"
}

func (s *session) checkPath(prober *clientpath.Prober) error {
	udp := testsUDPPath(s.Probe)
	if udp && s.machine.closedPorts.allowSend(s.Probe, s.Requested, s.Start) != nil {
		s.passedBySilence = true
		return pathError(clientpath.NotListening)
	}
	repeats := s.history.machine != nil // A single run must leave no socket behind.
	fault, err := prober.Run(s.ctx, s.Probe, repeats)
	if err != nil {
		return localError{err}
	}
	s.passedBySilence = fault == clientpath.Unreachable || fault == clientpath.NoAnswer
	s.connected = fault != "" && !s.passedBySilence
	switch {
	case udp && fault == clientpath.NotListening:
		// recordRun returns the error that it is given here.
		_ = s.machine.closedPorts.recordRun(s.Probe, syscall.ECONNREFUSED, false, s.Start, time.Now())
	case udp && fault == "":
		err = s.machine.closedPorts.recordRun(s.Probe, nil, true, s.Start, time.Now())
		if _, remembered := errors.AsType[rememberedError](err); remembered {
			fault = clientpath.NotListening
		}
	}
	if fault == "" {
		return err
	}
	return pathError(fault)
}
