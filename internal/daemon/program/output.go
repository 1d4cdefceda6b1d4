package program

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"saru/internal/base/printable"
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
	readEnd  syscall.RawConn
	// eof is closed after the last read.
	eof chan struct{}

	// mu is held from each read until its bytes are in data, so that a byte is always either in
	// the pipe or there.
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
	raw, err := r.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, r.Close(), w.Close())
	}
	o := &outputBuffer{writeEnd: w, readEnd: raw, eof: make(chan struct{})}
	// This goroutine outlives Run while a child holds the pipe. Otherwise SIGPIPE would kill
	// the child.
	go func() {
		defer close(o.eof)
		defer r.Close()
		_ = raw.Read(func(fd uintptr) (hasEnded bool) {
			for {
				if n, err := o.readOnce(fd); n <= 0 {
					return !errors.Is(err, syscall.EAGAIN)
				}
			}
		})
	}()
	return o, nil
}

// readOnce moves bytes from the pipe to data. It does not block, since os.Pipe has made the
// descriptor non-blocking.
func (o *outputBuffer) readOnce(fd uintptr) (int, error) {
	var b [MaxOutputBytes]byte
	o.mu.Lock()
	defer o.mu.Unlock()
	n, err := syscall.Read(int(fd), b[:])
	if n > 0 {
		o.data = append(o.data, b[:min(n, MaxOutputBytes-len(o.data))]...)
	}
	return n, err
}

// awaitEOF returns the output when it has ended, or all that was written until the deadline.
func (o *outputBuffer) awaitEOF(deadline time.Time) []byte {
	select {
	case <-o.eof:
	case <-time.After(time.Until(deadline)):
		// On a busy machine the reading goroutine may not have run yet. One read takes all
		// that fits. An error means that the pipe was read to its end meanwhile.
		_ = o.readEnd.Control(func(fd uintptr) { _, _ = o.readOnce(fd) })
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return bytes.Clone(o.data)
}
