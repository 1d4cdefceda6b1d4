package checker

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"

	"saru/health"
	"saru/internal/hexbytes"
)

// maxStepAnswer is in bytes. It is small because an unfinished line is matched again
// each time that it grows.
const maxStepAnswer = 64 << 10

// A dialogueCheck is the compiled form of a TCP check with Steps: a series of texts to send
// and answers to expect.
type stepsCheck struct {
	steps  []dialogueStep
	secure bool
}

type dialogueStep struct {
	name string
	send []byte
	// expect and reject are nil if the step has no such pattern.
	expect, reject *health.Pattern
	prefix         hexbytes.Prefix
}

func newStepsCheck(p *health.TCP) *stepsCheck {
	c := &stepsCheck{secure: p.TLS != nil}
	for i, step := range *p.Steps {
		// The configuration was validated, so neither parser can fail.
		binary, _ := hexbytes.Parse(step.SendHex)
		prefix, _ := hexbytes.ParsePrefix(step.ExpectHex)
		c.steps = append(c.steps, dialogueStep{
			name: fmt.Sprint("step ", i+1), send: append(binary, step.Send...),
			expect: compilePattern(step.Expect), reject: compilePattern(step.Reject), prefix: prefix,
		})
	}
	return c
}

// checkSteps runs a dialogue. It keeps its sending side open, because proxies take a half
// close for a client that has left.
func (s *session) checkSteps(c *stepsCheck) error {
	conn, err := s.dialTCP(c.secure, "")
	if err != nil {
		return err
	}
	a := stepAnswer{conn: conn}
	for _, step := range c.steps {
		if s.step = step.name; len(step.send) > 0 {
			// The rest of the last answer must not pass for the next one.
			a.data = a.data[:0]
			if _, err := conn.Write(step.send); err != nil {
				return err
			}
		}
		if step.expect != nil {
			err = a.awaitLine(step.expect, step.reject)
		} else {
			err = a.awaitPrefix(step.prefix)
		}
		if err != nil {
			// A timeout alone would hide the wrong answer.
			if len(a.data) > 0 && a.err != nil {
				s.step += ": no match in: " + step.formatAnswer(a.data) + "; after that"
			}
			return err
		}
	}
	return nil
}

func (step *dialogueStep) formatAnswer(data []byte) string {
	if step.expect == nil {
		return fmt.Sprintf("%x", data)
	}
	return string(bytes.TrimSpace(data))
}

// A stepAnswer is what a server has sent since the last text that it got.
type stepAnswer struct {
	conn net.Conn
	data []byte
	// err is the error of the read that returned no data.
	err error
}

// readMore adds at least one byte, or fails.
func (a *stepAnswer) readMore() error {
	if len(a.data) >= maxStepAnswer {
		return errTooLong
	}
	a.data = slices.Grow(a.data, 512)
	n, err := io.ReadAtLeast(a.conn, a.data[len(a.data):cap(a.data)], 1)
	a.data, a.err = a.data[:len(a.data)+n], err
	return err
}

// awaitLine also matches the unfinished last line, because a prompt has no line end.
func (a *stepAnswer) awaitLine(expect, reject *health.Pattern) error {
	for finished := 0; ; {
		for line := range bytes.Lines(a.data[finished:]) {
			if reject != nil {
				if found, err := reject.Match(line); found || err != nil {
					return cmp.Or(err, error(refusal(bytes.TrimSpace(line))))
				}
			}
			if found, err := expect.Match(line); found || err != nil {
				return err
			}
			if line[len(line)-1] == '\n' {
				finished += len(line)
			}
		}
		if err := a.readMore(); err != nil {
			return err
		}
	}
}

func (a *stepAnswer) awaitPrefix(prefix hexbytes.Prefix) error {
	for len(a.data) < prefix.Len() && !prefix.Contradicts(a.data) {
		if err := a.readMore(); err != nil {
			return err
		}
	}
	return matchPrefix(a.data, prefix)
}

func matchPrefix(data []byte, prefix hexbytes.Prefix) error {
	switch {
	case len(data) >= prefix.Len() && !prefix.Contradicts(data):
		return nil
	case len(data) == 0:
		return errors.New("no match for expect_hex in: (nothing)")
	}
	return fmt.Errorf("no match for expect_hex in: %x", data)
}
