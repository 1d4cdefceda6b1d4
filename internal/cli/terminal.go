package cli

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Escapes of ECMA-48: CUP, EL and ED.
const home, restOfLine, restOfScreen = "\x1b[H", "\x1b[K", "\x1b[J"

// A screen is the size of a terminal.
type screen struct{ columns, rows int }

// screenOf returns w's present size, if it is a terminal.
func screenOf(w io.Writer) (_ screen, terminal bool) {
	f, ok := w.(*os.File)
	if !ok || os.Getenv("TERM") == "dumb" {
		return screen{}, false
	}
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil || size.Col < 2 || size.Row < 3 { // a serial line reports 0
		return screen{80, 24}, err == nil
	}
	return screen{int(size.Col), int(size.Row)}, true
}

// cut shortens a line to the screen. The last column stays free, as restOfLine would erase it.
func (s screen) cut(line string) string {
	runes := []rune(strings.TrimRight(line, " \n"))
	if len(runes) >= s.columns {
		runes = append(runes[:s.columns-2], '>')
	}
	return string(runes)
}

// frame returns the top of text, with the escapes that overwrite the screen without flicker
// or scrolling. The first paragraph has the summary and the faults, and is wrapped. Later
// lines are tables, and are cut.
func (s screen) frame(text string) string {
	var lines []string
	wrap := true
	for line := range strings.Lines(text) {
		if wrap = wrap && line != "\n"; !wrap {
			lines = append(lines, s.cut(line))
			continue
		}
		for part := range slices.Chunk([]rune(strings.TrimSuffix(line, "\n")), s.columns-1) {
			lines = append(lines, string(part))
		}
	}
	if room := s.rows - 2; len(lines) >= s.rows {
		lines = append(lines[:room], s.cut(fmt.Sprintf("(%d more lines)", len(lines)-room)))
	}
	return home + strings.Join(append(lines, restOfScreen), restOfLine+"\n")
}
