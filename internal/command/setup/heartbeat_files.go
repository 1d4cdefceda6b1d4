package setup

import (
	"bytes"
	"errors"
	"io/fs"
	"iter"
	"strings"

	"saru/internal/base/input"
	checks "saru/internal/checkd/settings"
)

const (
	// maxHAFiles bounds the files that ha.cf and haresources name, which may include each other.
	maxHAFiles = 64
	// maxHAWords bounds the words of haresources, and of ha.cf with its includes.
	maxHAWords = 20_000
)

// haCounts is how much of heartbeat's files has been read.
type haCounts struct{ files, bytes, lines, words int }

// readNamedFile reads a file that the line at names. Together the files may be as large as one.
// Beyond a limit it records the refusal itself.
func (h *haConfigReader) readNamedFile(at checks.FileLine, name string) ([]byte, error) {
	if h.HasExceededLimit() {
		return nil, input.ErrRefused
	}
	text, err := h.machine.Files.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	c := &h.counts
	c.files++
	c.bytes += len(text)
	c.lines += bytes.Count(text, []byte("\n"))
	switch {
	case errors.Is(err, input.ErrRefused):
		h.RefuseAtLimit(at, "%v", err)
	case c.files > maxHAFiles:
		h.RefuseAtLimit(at, "more than %d files are named; one of them may include itself", maxHAFiles)
	case c.bytes > input.MaxFileSize || c.lines > input.MaxLines:
		h.RefuseAtLimit(at, "the files of heartbeat have more than %s lines or %s; are they the right ones?", input.FormatCount(input.MaxLines), input.FormatSize(input.MaxFileSize))
	default:
		return text, err
	}
	return nil, input.ErrRefused
}

// readFirstFile reads the first of the files that exists. If that cannot be read, its services
// would be lost, so that is an error.
func (h *haConfigReader) readFirstFile(at checks.FileLine, names ...string) (name string, text []byte, found bool) {
	for _, name := range names {
		switch text, err := h.readNamedFile(at, name); {
		case err == nil:
			return name, text, true
		case errors.Is(err, fs.ErrPermission):
			h.Errorf(at, "%v; run it as root", err)
			return "", nil, false
		}
	}
	return "", nil, false
}

// splitStatements iterates over the words of each statement. A backslash continues a line.
func (h *haConfigReader) splitStatements(name string, text []byte) iter.Seq2[checks.FileLine, []string] {
	return func(yield func(checks.FileLine, []string) bool) {
		var start checks.FileLine
		var words []string
		for at, line := range checks.Lines(name, text) {
			if len(words) == 0 {
				start = at
			}
			line, _, _ = strings.Cut(line, "#")
			line, continued := strings.CutSuffix(strings.TrimSpace(line), `\`)
			for word := range strings.FieldsFuncSeq(line, checks.IsBlank) {
				h.counts.words++
				if h.counts.words > maxHAWords {
					h.RefuseAtLimit(start, "ha.cf and haresources have more than %s words; are they the right files?", input.FormatCount(maxHAWords))
					return
				}
				words = append(words, word)
			}
			if continued || len(words) == 0 {
				continue
			}
			if !yield(start, words) || h.HasExceededLimit() {
				return
			}
			words = nil
		}
		if len(words) > 0 {
			yield(start, words)
		}
	}
}
