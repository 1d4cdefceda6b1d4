package perlre

import (
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode"
)

// lazyTokenRegexp returns an expression that matches at the beginning of a text. It is compiled at
// its first use, so that commands without patterns start no slower.
func lazyTokenRegexp(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?:` + expression + `)`) })
}

func ifElse[T any](condition bool, yes, no T) T {
	if condition {
		return yes
	}
	return no
}

// anchorsByEscapeLetter holds the escapes that match a position. \K only changes the matched text, which
// this package never returns.
var anchorsByEscapeLetter = map[byte]node{
	'A': {kind: kindAssertion, engineSyntax: `\A`},
	'G': {kind: kindAssertion, engineSyntax: `\A`},
	'z': {kind: kindAssertion, engineSyntax: `\z`},
	'K': {kind: kindAssertion, engineSyntax: `(?:)`},
	'Z': {kind: kindTextEnd, engineSyntax: `\n?\z`},
	'b': {kind: kindWordBoundary, engineSyntax: `\b`},
	'B': {kind: kindWordBoundary, engineSyntax: `\B`},
}

var (
	numberedBackrefToken = lazyTokenRegexp(`[1-9]\d*`)
	relativeBackrefToken = lazyTokenRegexp(`g-(\d+)|g\{ *-(\d+) *\}`)
	namedOrGBackrefToken = lazyTokenRegexp(`g(\d+)|[gk]\{ *(\w+) *\}|k<(` + groupNamePattern + `)>|k'(` + groupNamePattern + `)'`)
	unicodeBoundaryToken = lazyTokenRegexp(`[bB]\{`)
)

// parseEscape reads what follows a backslash outside brackets.
func (p *parser) parseEscape() *node {
	if p.unparsed == "" || p.consumeToken(unicodeBoundaryToken) != nil {
		p.fail(`a backslash at the end and \b{...} are not supported`)
		return nil
	}
	if anchor, is := anchorsByEscapeLetter[p.unparsed[0]]; is {
		p.unparsed = p.unparsed[1:]
		return &anchor
	}
	if target := p.parseBackreferenceTarget(); target != "" {
		return p.newBackreference(target)
	}
	if members := p.parseClassEscape(); members != "" {
		return &node{kind: kindCharacterSet, engineSyntax: p.applyIgnoreCaseFlag("[" + members + "]")}
	}
	switch {
	case p.consumePrefix("R"):
		return &node{kind: kindLineBreak, engineSyntax: "[" + p.formatRanges(verticalSpaceRanges) + "]"}
	// \N{...} is a character, which is parsed below.
	case strings.HasPrefix(p.unparsed, "N{") && !quantifierToken().MatchString(p.unparsed[1:]):
	case p.consumePrefix("N"):
		return &node{kind: kindCharacterSet, engineSyntax: "."}
	}
	return p.newLiteral(p.parseCharacterEscape())
}

// parseBackreferenceTarget reads a back reference after its backslash, or returns "".
func (p *parser) parseBackreferenceTarget() string {
	if m := p.consumeToken(relativeBackrefToken); m != nil {
		// A number that overflows names no group either.
		back, _ := strconv.Atoi(m[1] + m[2])
		return strconv.Itoa(len(p.groupNames) + 1 - back)
	}
	if m := p.consumeToken(namedOrGBackrefToken); m != nil {
		return strings.Join(m[1:], "")
	}
	digits := numberedBackrefToken().FindString(p.unparsed)
	if number, _ := strconv.Atoi(digits); number > 9 && number > len(p.groupNames) && digits[0] < '8' {
		// The digits are an octal character code.
		return ""
	}
	p.unparsed = p.unparsed[len(digits):]
	return digits
}

var (
	hexEscapeToken     = lazyTokenRegexp(`x\{ *([[:xdigit:]]+) *\}|N\{ *U\+([[:xdigit:]]+) *\}|x([[:xdigit:]]{1,2})`)
	octalEscapeToken   = lazyTokenRegexp(`o\{ *([0-7]+) *\}|([0-7]{1,3})`)
	controlEscapeToken = lazyTokenRegexp(`c([?-_a-z])`)
)

// parseCharacterEscape reads an escape that stands for one character.
func (p *parser) parseCharacterEscape() rune {
	if m := p.consumeToken(hexEscapeToken); m != nil {
		p.needsUnicode = p.needsUnicode || m[2] != ""
		return p.parseCharacterCode(strings.Join(m[1:], ""), 16)
	}
	if m := p.consumeToken(octalEscapeToken); m != nil {
		return p.parseCharacterCode(m[1]+m[2], 8)
	}
	if m := p.consumeToken(controlEscapeToken); m != nil {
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

func (p *parser) parseCharacterCode(digits string, base int) rune {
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
