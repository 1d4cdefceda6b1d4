package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/printable"
	"saru/internal/base/task"
)

// These are the escape sequences CUP, EL and ED of ECMA-48.
const cursorHome, eraseLineEnd, eraseScreenEnd = "\x1b[H", "\x1b[K", "\x1b[J"

// A terminalSize is the size of a terminal.
type terminalSize struct{ columns, rows int }

// terminalSizeOf returns w's present size, if it is a terminal.
func terminalSizeOf(w io.Writer) (_ terminalSize, terminal bool) {
	f, ok := w.(*os.File)
	if !ok || os.Getenv("TERM") == "dumb" {
		return terminalSize{}, false
	}
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	// A serial line reports a size of 0.
	if err != nil || size.Col < 2 || size.Row < 3 {
		return terminalSize{80, 24}, err == nil
	}
	return terminalSize{int(size.Col), int(size.Row)}, true
}

// truncateLine shortens a line to the screen's width. The last column stays free, because
// eraseLineEnd would erase it.
func (s terminalSize) truncateLine(line string) string {
	runes := []rune(strings.TrimRight(line, " \n"))
	if len(runes) >= s.columns {
		runes = append(runes[:s.columns-2], '>')
	}
	return string(runes)
}

// labelPattern matches the first column of a line: a label, or an indentation.
var labelPattern = regexp.MustCompile(`^ *(\S+( \S+)?  +)?`)

// verbatimIndent begins the lines that one copies, such as the commands for a real server.
const verbatimIndent = "       "

// foldLongLines breaks the lines that are wider than the screen between words, and indents
// the rest below the line's second column. The first line stays whole, because it has the
// phrases that scripts wait for.
func (s terminalSize) foldLongLines(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if line := strings.TrimSuffix(line, "\n"); b.Len() > 0 && len([]rune(line)) > s.columns && !strings.HasPrefix(line, verbatimIndent) {
			label := labelPattern.FindString(line)
			if len(label) > s.columns/2 {
				label = ""
			}
			b.WriteString(wrapAfterLabel(label, line[len(label):], s.columns))
			continue
		}
		b.WriteString(line)
	}
	return b.String()
}

// renderFrame returns as much of text as fits, with the escapes that overwrite the screen
// without flicker or scrolling. The first paragraph has the summary and the faults, and is
// wrapped. Later lines are tables, and are truncated.
func (s terminalSize) renderFrame(text string) string {
	var lines []string
	wrap := true
	for line := range strings.Lines(text) {
		wrap = wrap && line != "\n"
		if !wrap {
			lines = append(lines, s.truncateLine(line))
			continue
		}
		for part := range slices.Chunk([]rune(strings.TrimSuffix(line, "\n")), s.columns-1) {
			lines = append(lines, string(part))
		}
	}
	if room := s.rows - 2; len(lines) >= s.rows {
		lines = append(lines[:room], s.truncateLine(fmt.Sprintf("(%d more lines)", len(lines)-room)))
	}
	return cursorHome + strings.Join(append(lines, eraseScreenEnd), eraseLineEnd+"\n")
}

// ShowProgress shows a long command's elapsed time and state on one line of w, if w is a
// terminal. The returned function erases the line.
func ShowProgress(ctx context.Context, w io.Writer, state func(context.Context) string) (done func()) {
	if _, terminal := terminalSizeOf(w); !terminal {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var showing sync.WaitGroup
	showing.Go(func() {
		defer fmt.Fprint(w, "\r"+eraseLineEnd)
		for start := time.Now(); task.Pause(ctx, 500*time.Millisecond); {
			line := fmt.Sprintf("%2d s  %s", time.Since(start)/time.Second, state(ctx))
			s, _ := terminalSizeOf(w)
			fmt.Fprint(w, "\r"+s.truncateLine(printable.Text(line))+eraseLineEnd)
		}
	})
	return func() {
		cancel()
		showing.Wait()
	}
}

// IsTerminal reports whether a person reads what is written to w, and not a program.
func IsTerminal(w io.Writer) bool {
	_, terminal := terminalSizeOf(w)
	return terminal
}
