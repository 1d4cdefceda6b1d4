package perlre

import (
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode"
)

// lazyToken returns an expression that matches at the beginning of a text. It is compiled at
// its first use, so that commands without patterns start no slower.
func lazyToken(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?:` + expression + `)`) })
}

func ifElse[T any](condition bool, yes, no T) T {
	if condition {
		return yes
	}
	return no
}

// anchors holds the escapes that match a position. \K only changes the matched text, which
// this package never returns.
var anchors = map[byte]node{
	'A': {kind: kindAssertion, text: `\A`},
	'G': {kind: kindAssertion, text: `\A`},
	'z': {kind: kindAssertion, text: `\z`},
	'K': {kind: kindAssertion, text: `(?:)`},
	'Z': {kind: kindTextEnd, text: `\n?\z`},
	'b': {kind: kindBoundary, text: `\b`},
	'B': {kind: kindBoundary, text: `\B`},
}

var (
	numberedReference = lazyToken(`[1-9]\d*`)
	relativeReference = lazyToken(`g-(\d+)|g\{ *-(\d+) *\}`)
	otherReference    = lazyToken(`g(\d+)|[gk]\{ *(\w+) *\}|k<(` + groupName + `)>|k'(` + groupName + `)'`)
	unicodeBoundary   = lazyToken(`[bB]\{`)
)

// parseEscape reads what follows a backslash outside brackets.
func (p *parser) parseEscape() *node {
	if p.rest == "" || p.scan(unicodeBoundary) != nil {
		p.fail(`a backslash at the end and \b{...} are not supported`)
		return nil
	}
	if anchor, is := anchors[p.rest[0]]; is {
		p.rest = p.rest[1:]
		return &anchor
	}
	if target := p.parseReferenceTarget(); target != "" {
		return p.newReference(target)
	}
	if members := p.parseClassEscape(); members != "" {
		return &node{kind: kindSet, text: p.foldCase("[" + members + "]")}
	}
	switch {
	case p.skip("R"):
		return &node{kind: kindLineBreak, text: "[" + p.formatRanges(verticalSpace) + "]"}
	// \N{...} is a character, which is parsed below.
	case strings.HasPrefix(p.rest, "N{") && !quantifierToken().MatchString(p.rest[1:]):
	case p.skip("N"):
		return &node{kind: kindSet, text: "."}
	}
	return p.newLiteral(p.parseCharacterEscape())
}

// parseReferenceTarget reads a back reference after its backslash, or returns "".
func (p *parser) parseReferenceTarget() string {
	if m := p.scan(relativeReference); m != nil {
		// A number that overflows names no group either.
		back, _ := strconv.Atoi(m[1] + m[2])
		return strconv.Itoa(len(p.groupNames) + 1 - back)
	}
	if m := p.scan(otherReference); m != nil {
		return strings.Join(m[1:], "")
	}
	digits := numberedReference().FindString(p.rest)
	if number, _ := strconv.Atoi(digits); number > 9 && number > len(p.groupNames) && digits[0] < '8' {
		// The digits are an octal character code.
		return ""
	}
	p.rest = p.rest[len(digits):]
	return digits
}

var (
	hexadecimalCode = lazyToken(`x\{ *([[:xdigit:]]+) *\}|N\{ *U\+([[:xdigit:]]+) *\}|x([[:xdigit:]]{1,2})`)
	octalCode       = lazyToken(`o\{ *([0-7]+) *\}|([0-7]{1,3})`)
	controlCode     = lazyToken(`c([?-_a-z])`)
)

// parseCharacterEscape reads an escape that stands for one character.
func (p *parser) parseCharacterEscape() rune {
	if m := p.scan(hexadecimalCode); m != nil {
		p.needsUnicode = p.needsUnicode || m[2] != ""
		return p.parseCode(strings.Join(m[1:], ""), 16)
	}
	if m := p.scan(octalCode); m != nil {
		return p.parseCode(m[1]+m[2], 8)
	}
	if m := p.scan(controlCode); m != nil {
		return unicode.ToUpper(rune(m[1][0])) ^ 0x40
	}
	c := p.nextRune()
	// \b gets here only between brackets.
	if i := strings.IndexRune("abefnrt", c); i >= 0 {
		return rune("\a\b\x1b\f\n\r\t"[i])
	}
	if isAlphanumeric(c) {
		p.fail(`the escape \%c is incomplete or not supported`, c)
	}
	return c
}

func (p *parser) parseCode(digits string, base int) rune {
	code, err := strconv.ParseInt(digits, base, 32)
	if err != nil || code > unicode.MaxRune {
		p.fail("the character code %s is too large", digits)
		return 0
	}
	p.needsUnicode = p.needsUnicode || code > 0xff
	return rune(code)
}

func isAlphanumeric(c rune) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}
