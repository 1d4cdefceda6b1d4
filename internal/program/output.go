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

// MaxOutputBytes is the number of bytes that are kept of a program's output.
const MaxOutputBytes = 8 << 10

// FirstLine returns the first line of the output: at most 200 characters, all printable.
func (r Result) FirstLine() string {
	line, _, _ := bytes.Cut(bytes.TrimSpace(r.Output), []byte("\n"))
	runes := bytes.Runes(line)
	runes = runes[:min(len(runes), 200)]
	return strings.TrimSpace(printable.Line(string(runes), ' '))
}

// NameForLog returns the first word of a command without what may be an argument or a variable,
// and thus a secret. Wrong quotes put those into that word, as in "'page -k 1234'".
func NameForLog(word string) string {
	if i := strings.IndexAny(word, " \t\n=:\"'\\"); i >= 0 {
		return word[:i+1] + "..."
	}
	return word
}

// An outputBuffer keeps the first MaxOutputBytes bytes that a program writes to a pipe, and
// discards the rest.
type outputBuffer struct {
	// writeEnd is the end of the pipe that the program writes to.
	writeEnd *os.File
	// eof is closed after the last Write.
	eof chan struct{}

	mu   sync.Mutex
	data []byte
}

// newOutputBuffer returns an outputBuffer that reads from a new pipe. The caller closes
// writeEnd.
func newOutputBuffer() (*outputBuffer, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	o := &outputBuffer{writeEnd: w, eof: make(chan struct{})}
	// This goroutine outlives Run while a child holds the pipe. Otherwise SIGPIPE would kill
	// the child.
	go func() {
		defer close(o.eof)
		defer r.Close()
		_, _ = io.Copy(o, r)
	}()
	return o, nil
}

// Write implements io.Writer.
func (o *outputBuffer) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.data = append(o.data, b[:min(len(b), MaxOutputBytes-len(o.data))]...)
	return len(b), nil
}

// awaitEOF returns the output when it has ended, or as it is at the deadline.
func (o *outputBuffer) awaitEOF(deadline time.Time) []byte {
	select {
	case <-o.eof:
	case <-time.After(time.Until(deadline)):
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return bytes.Clone(o.data)
}
