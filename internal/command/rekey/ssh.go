package rekey

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"saru/internal/command/ssh"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

const (
	// StepFlag is the hidden flag of 'saru rekey' that runs ServeStep.
	StepFlag = "step"
	// stateMarker begins the line with a node's state, which the output of a login script may precede.
	stateMarker = "saru rekey state: "
	maxStepSize = 4 << 10
)

// A remoteNode is another machine.
type remoteNode struct {
	ssh              *ssh.Client
	host, configPath string
}

func (n remoteNode) String() string { return n.host }

func (n remoteNode) take(ctx context.Context, st step) (*state, error) {
	request, err := json.Marshal(st)
	if err != nil {
		return nil, err
	}
	args := []string{"rekey", "--" + StepFlag}
	if n.configPath != settings.DefaultPath {
		args = append(args, "--config", n.configPath)
	}
	out, err := n.ssh.Run(ctx, n.host, request, args...)
	if failure, is := errors.AsType[*ssh.Error](err); is && st.NewKey != "" {
		// A program between here and there may have echoed its input.
		failure.Stderr = strings.ReplaceAll(failure.Stderr, st.NewKey, "(the key)")
	}
	if err != nil {
		return nil, err
	}
	var s state
	_, answer, _ := strings.Cut(out, stateMarker)
	if json.NewDecoder(strings.NewReader(answer)).Decode(&s) != nil || len(s.File.Opens) == 0 {
		return nil, errors.New("saru gave no answer there; --ssh must run its last argument on the node, with its standard input")
	}
	return &s, nil
}

// ServeStep takes one step of another node's run: it reads the step from in, and writes this
// node's state to out.
func ServeStep(ctx context.Context, configPath string, in io.Reader, out io.Writer) error {
	// A terminal would echo the key. The first step of a run has none, so this stops it in time.
	if f, is := in.(*os.File); is {
		if _, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS); err == nil {
			return config.Invalidf("the key must not pass a terminal; remove -t from --ssh")
		}
	}
	var st step
	if json.NewDecoder(io.LimitReader(in, maxStepSize)).Decode(&st) != nil {
		return config.Invalidf("no step arrived on standard input; remove -n from --ssh")
	}
	s, err := localNode{configPath}.take(ctx, st)
	if err != nil {
		return err
	}
	answer, err := json.Marshal(s)
	if err == nil {
		_, err = fmt.Fprintf(out, "%s%s\n", stateMarker, answer)
	}
	return err
}
