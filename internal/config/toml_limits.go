package config

import (
	"bytes"

	"saru/internal/base/input"
)

// A tomlShape is what a pass over the bytes of TOML shows. The pass needs no memory, so it comes
// before the parser, which builds a tree for each statement. It need not be exact behind a
// syntax error, because the parser stops there.
type tomlShape struct {
	// values counts keys and list elements, and sections the headers and inline tables.
	values, sections int
	// depth is the number of open brackets and braces, and dots that of the current key.
	depth, dots int
	// statementStart is the offset of the line on which the last statement begins.
	statementStart int
}

// measureTOML stops at the first limit that text exceeds, and returns the offset there.
func measureTOML(text []byte) (s tomlShape, offset int) {
	isStartOfStatement := true
	for ; offset < len(text); offset++ {
		c := text[offset]
		switch c {
		case ' ', '\t':
			continue
		case '\n':
			s.dots = 0
			if s.depth == 0 {
				s.statementStart, isStartOfStatement = offset+1, true
			}
			continue
		case '#':
			offset += lengthOfLine(text[offset:]) - 1
		case '"', '\'':
			offset += lengthOfString(text[offset:]) - 1
		case '[', '{':
			s.depth++
			if c == '{' || isStartOfStatement {
				s.sections++
			} else if s.depth > 1 {
				s.values++
			}
		case ']', '}':
			s.depth, s.dots = max(s.depth-1, 0), 0
		case ',', '=':
			s.values, s.dots = s.values+1, 0
		case '.':
			s.values, s.dots = s.values+1, s.dots+1
		}
		isStartOfStatement = false
		if s.depth+s.dots > input.MaxDepth || s.values > input.MaxValues || s.sections > input.MaxSections {
			break
		}
	}
	return s, offset
}

func lengthOfLine(text []byte) int {
	if n := bytes.IndexByte(text, '\n'); n >= 0 {
		return n
	}
	return len(text)
}

// lengthOfString returns the length of the string with which text begins. One that lacks its
// closing quote ends with its line, or with the text if it may have several lines.
func lengthOfString(text []byte) int {
	quote, delimiter := text[0], text[:1]
	if len(text) >= 3 && text[1] == quote && text[2] == quote {
		delimiter = text[:3]
	}
	for i := len(delimiter); i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && quote == '"' && !bytes.HasPrefix(text[i+1:], []byte("\n")):
			i++
		case c == '\n' && len(delimiter) == 1:
			return i
		case c == quote && bytes.HasPrefix(text[i:], delimiter):
			// The content may end with one or two quotes.
			for i += len(delimiter); len(delimiter) == 3 && i < len(text) && text[i] == quote; {
				i++
			}
			return i
		}
	}
	return len(text)
}

// checkTOMLLimits refuses a text that would cost the parser too much memory.
func checkTOMLLimits(name string, text []byte) error {
	if err := input.CheckLines(name, text); err != nil {
		return Invalidf("%w", err)
	}
	s, offset := measureTOML(text)
	switch {
	case s.values > input.MaxValues:
		return Invalidf("%s has more than %s keys and list elements; use ranges, or divide the services among directors", name, input.FormatCount(input.MaxValues))
	case s.sections > input.MaxSections:
		return Invalidf("%s has more than %s sections; use ranges, or divide the services among directors", name, input.FormatCount(input.MaxSections))
	case offset < len(text):
		return Invalidf("%s:%d: lists, tables or dotted keys are nested more than %d deep; check the brackets and quotes", name, lineAt(text, offset), input.MaxDepth)
	}
	return nil
}

func lineAt(text []byte, offset int) int { return 1 + bytes.Count(text[:offset], []byte("\n")) }

// cutBeforeStatement removes what precedes the last statement of a text.
func cutBeforeStatement(text string) string {
	s, _ := measureTOML([]byte(text))
	return text[s.statementStart:]
}
