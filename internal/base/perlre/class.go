package perlre

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// highByteOffset is added to the bytes from 0x80 on, in patterns and in texts. The sums are
// private-use characters, which the engines treat neither as letters nor as spaces.
const highByteOffset = 0xe000

// These are the first and last characters of the ranges in \h and \v: see perlrecharclass(1).
var (
	horizontalSpaceRanges = [][2]rune{
		{'\t', '\t'},
		{' ', ' '},
		{0xa0, 0xa0},
		{0x1680, 0x1680},
		{0x2000, 0x200a},
		{0x202f, 0x202f},
		{0x205f, 0x205f},
		{0x3000, 0x3000},
	}
	verticalSpaceRanges = [][2]rune{{'\n', '\r'}, {0x85, 0x85}, {0x2028, 0x2029}}
)

// posixClassRanges has the first and last character of each range. The engines' own classes
// differ from Perl's and from each other.
var posixClassRanges = map[string]string{
	"alnum": "09AZaz", "alpha": "AZaz", "ascii": "\x00\x7f", "blank": "\t\t  ", "cntrl": "\x00\x1f\x7f\x7f",
	"digit": "09", "graph": "!~", "lower": "az", "print": " ~", "punct": "!/:@[`{~", "space": "\t\r  ",
	"upper": "AZ", "word": "09AZ__az", "xdigit": "09AFaf",
}

// These are the Unicode characters "long s" and "Kelvin sign". With the flag i, a class that
// contains them also matches the ASCII letters s and k.
const runeLongS, runeKelvinSign = 0x17f, 0x212a

// complementRanges returns the characters that the sorted ranges lack. A range may be empty.
func complementRanges(ranges [][2]rune) (others [][2]rune) {
	var next rune
	for _, r := range ranges {
		others, next = append(others, [2]rune{next, r[0] - 1}), r[1]+1
	}
	return append(others, [2]rune{next, unicode.MaxRune})
}

// formatRune returns a character in a form that is valid both inside and outside brackets.
func (p *parser) formatRune(c rune) string {
	if isAlphanumeric(c) {
		return string(c)
	}
	if c >= utf8.RuneSelf && !p.isUnicode {
		c += highByteOffset
	}
	return fmt.Sprintf(`\x{%x}`, c)
}

// formatRanges returns ranges as the members of a class.
func (p *parser) formatRanges(ranges [][2]rune) string {
	var members strings.Builder
	for _, r := range ranges {
		// The range is split, because the characters between ASCII and the high bytes
		// include the Kelvin sign, which (?i) would turn into a k.
		for _, part := range [][2]rune{{0, 0x7f}, {0x80, ifElse(p.isUnicode, unicode.MaxRune, 0xff)}} {
			if first, last := max(r[0], part[0]), min(r[1], part[1]); first <= last {
				members.WriteString(p.formatRune(first) + "-" + p.formatRune(last))
			}
		}
	}
	return members.String()
}

var (
	shorthandClassToken  = lazyTokenRegexp(`[dDwWsShHvV]`)
	unicodePropertyToken = lazyTokenRegexp(`([pP])(?:([A-Z])|\{(\^?)([^}]+)\})`)
	posixClassToken      = lazyTokenRegexp(`\[:(\^?)(\w+):\]`)
)

// parseClassEscape reads an escape that stands for a class, and returns the members. It
// returns "" for other escapes.
func (p *parser) parseClassEscape() string {
	if m := p.consumeToken(unicodePropertyToken); m != nil {
		p.needsUnicode = true
		return ifElse((m[1] == "P") != (m[3] == "^"), `\P{`, `\p{`) + m[2] + m[4] + "}"
	}
	m := p.consumeToken(shorthandClassToken)
	if m == nil {
		return ""
	}
	negated := m[0] < "a"
	switch letter := strings.ToLower(m[0]); letter {
	case "h", "v":
		ranges := ifElse(letter == "h", horizontalSpaceRanges, verticalSpaceRanges)
		return p.formatRanges(ifElse(negated, complementRanges(ranges), ranges))
	default:
		return p.formatPosixClass(map[string]string{"d": "digit", "w": "word", "s": "space"}[letter], negated)
	}
}

// formatPosixClass returns the members of a class such as [:alpha:].
func (p *parser) formatPosixClass(name string, negated bool) string {
	if p.hasFlag("i") && (name == "upper" || name == "lower") {
		name = "alpha"
	}
	var ranges [][2]rune
	for pair := range slices.Chunk([]rune(posixClassRanges[name]), 2) {
		ranges = append(ranges, [2]rune(pair))
	}
	if ranges == nil {
		p.fail("there is no class [:%s:]", name)
	}
	if negated && p.hasFlag("i") && slices.ContainsFunc(ranges, func(r [2]rune) bool { return r[0] <= 'k' && 'k' <= r[1] }) {
		ranges = append(ranges, [2]rune{runeLongS, runeLongS}, [2]rune{runeKelvinSign, runeKelvinSign})
	}
	return p.formatRanges(ifElse(negated, complementRanges(ranges), ranges))
}

// parseCharacterClass reads what follows an opening bracket.
func (p *parser) parseCharacterClass() *node {
	var class strings.Builder
	p.skipClassBlanks()
	class.WriteString(ifElse(p.consumePrefix("^"), "[^", "["))
	p.skipClassBlanks()
	for first := true; first || !p.consumePrefix("]"); first = false {
		if p.unparsed == "" {
			p.fail("missing closing ]")
			return nil
		}
		class.WriteString(p.parseClassRange())
	}
	return &node{kind: kindCharacterSet, engineSyntax: p.applyIgnoreCaseFlag(class.String() + "]")}
}

func (p *parser) skipClassBlanks() {
	if strings.Count(p.flags, "x") > 1 {
		p.unparsed = strings.TrimLeft(p.unparsed, " \t")
	}
}

// parseClassRange reads a character, a range or a named class between brackets. A hyphen
// beside a named class or before the closing bracket is a character.
func (p *parser) parseClassRange() string {
	first, members := p.parseClassMember()
	if !p.consumePrefix("-") {
		return members
	}
	p.skipClassBlanks()
	if first < 0 || strings.HasPrefix(p.unparsed, "]") {
		return members + p.formatRune('-')
	}
	last, more := p.parseClassMember()
	if last < 0 {
		return members + p.formatRune('-') + more
	}
	if first > last {
		p.fail("the range %q-%q runs backwards", first, last)
	}
	return p.formatRanges([][2]rune{{first, last}})
}

// parseClassMember reads a character, or a named class, for which it returns -1.
func (p *parser) parseClassMember() (c rune, members string) {
	defer p.skipClassBlanks()
	if m := p.consumeToken(posixClassToken); m != nil {
		return -1, p.formatPosixClass(m[2], m[1] != "")
	}
	if !p.consumePrefix(`\`) {
		c = p.nextRune()
		return c, p.formatRune(c)
	}
	if members := p.parseClassEscape(); members != "" {
		return -1, members
	}
	c = p.parseCharacterEscape()
	return c, p.formatRune(c)
}
