package program

import (
	"bytes"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"saru/internal/printable"
)

// MaxOutput is the number of bytes that are kept of a program's output.
const MaxOutput = 8 << 10

// FirstLine returns the first line of the output: at most 200 characters, all printable.
func (r Result) FirstLine() string {
	line, _, _ := bytes.Cut(bytes.TrimSpace(r.Output), []byte("\n"))
	runes := bytes.Runes(line)
	runes = runes[:min(len(runes), 200)]
	return strings.TrimSpace(printable.Line(string(runes), ' '))
}

// An output keeps the first bytes written to it, and discards the rest.
type output struct {
	pipe  *os.File      // the end that the program writes to
	ended chan struct{} // closed after the last Write

	mu   sync.Mutex
	kept []byte
}

// newOutput returns an output that reads its pipe. The caller closes the pipe.
func newOutput() (*output, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	o := &output{pipe: w, ended: make(chan struct{})}
	// This outlives Run while a child holds the pipe: SIGPIPE would kill the child.
	go func() {
		defer close(o.ended)
		defer r.Close()
		_, _ = io.Copy(o, r)
	}()
	return o, nil
}

// Write implements io.Writer.
func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.kept = append(o.kept, b[:min(len(b), MaxOutput-len(o.kept))]...)
	return len(b), nil
}

// await returns the output when it has ended, or as it is at the deadline.
func (o *output) await(deadline time.Time) []byte {
	select {
	case <-o.ended:
	case <-time.After(time.Until(deadline)):
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return bytes.Clone(o.kept)
}
