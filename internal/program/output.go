package program

import (
	"bytes"
	"strings"
	"sync"
	"time"

	"saru/internal/printable"
)

// MaxOutput is the number of bytes that are kept of a program's output.
const MaxOutput = 8 << 10

// Line returns the first line of the output: at most 200 characters, all printable.
func (r Result) Line() string {
	line, _, _ := bytes.Cut(bytes.TrimSpace(r.Output), []byte("\n"))
	runes := bytes.Runes(line)
	runes = runes[:min(len(runes), 200)]
	return strings.TrimSpace(printable.Line(string(runes), ' '))
}

// An output keeps the first bytes written to it, and discards the rest.
type output struct {
	ended chan struct{} // closed after the last Write

	mu   sync.Mutex
	kept []byte
}

// Write implements io.Writer.
func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.kept = append(o.kept, b[:min(len(b), MaxOutput-len(o.kept))]...)
	return len(b), nil
}

// await returns the output when it has ended, or as it is after the given time.
func (o *output) await(within time.Duration) []byte {
	select {
	case <-o.ended:
	case <-time.After(within):
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return bytes.Clone(o.kept)
}
