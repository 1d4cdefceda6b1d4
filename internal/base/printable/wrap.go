package printable

import (
	"slices"
	"strings"
	"unicode"
)

// Wrap breaks text into lines of at most width columns. It breaks a word only if the word is
// longer than a line.
func Wrap(text string, width int) (lines []string) {
	for _, whole := range WrapAtSpaces(text, width) {
		line, used := "", 0
		for _, c := range whole {
			used += runeColumns(c)
			if used > width && line != "" {
				lines = append(lines, line)
				line = ""
				used = runeColumns(c)
			}
			line += string(c)
		}
		lines = append(lines, line)
	}
	return lines
}

// WrapAtSpaces is like Wrap, but leaves a word whole that is longer than a line.
func WrapAtSpaces(text string, width int) (lines []string) {
	line := ""
	for _, word := range splitWords(text, width) {
		if line != "" && CountColumns(line)+1+CountColumns(word) > width {
			lines, line = append(lines, line), ""
		}
		if line != "" {
			line += " "
		}
		line += word
	}
	return append(lines, line)
}

// splitWords splits text at spaces. It keeps a percentage together, and also a quoted command
// that fits into width, so that the command can be copied.
func splitWords(text string, width int) (words []string) {
	for rest := strings.Fields(text); len(rest) > 0; {
		n := 1
		if len(rest) > 1 && rest[1][0] == '%' {
			n = 2
		} else if rest[0][0] == '\'' && strings.Count(rest[0], "'") == 1 {
			if end := slices.IndexFunc(rest[1:], func(w string) bool { return strings.Contains(w, "'") }); CountColumns(strings.Join(rest[:end+2], " ")) <= width {
				n = end + 2
			}
		}
		words, rest = append(words, strings.Join(rest[:n], " ")), rest[n:]
	}
	return words
}

// CountColumns returns the width of a text on a terminal.
func CountColumns(text string) (n int) {
	for _, c := range text {
		n += runeColumns(c)
	}
	return n
}

// runeColumns errs on the wide side: East Asian characters and emoji take two columns.
func runeColumns(c rune) int {
	if c >= 0x2e80 || unicode.Is(unicode.Hangul, c) {
		return 2
	}
	return 1
}
