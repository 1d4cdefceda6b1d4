package perlre

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// maxGroupDepth bounds the nesting of groups, and with it the parser's recursion.
const maxGroupDepth = 1000

// A parser reads the syntax of perlre(1). After an error it acts as if the pattern had ended.
type parser struct {
	unparsed   string
	err        error
	groupDepth int

	// flags holds the letters of the modifiers that are in force.
	flags string
	// groupNames has the name of each capture group so far, or "" for a group without a name.
	groupNames      []string
	groupReferences []*node

	// isUnicode is true if characters are code points instead of bytes.
	isUnicode bool
	// needsUnicode is true once the pattern has named a Unicode character or property. It must
	// then be parsed with isUnicode set.
	needsUnicode bool
}

// parse returns the syntax tree of a pattern. If unicode is true, the tree matches UTF-8
// instead of bytes even if the pattern names no Unicode character.
func parse(source string, unicode bool) (*syntaxTree, error) {
	p := &parser{unparsed: source, isUnicode: unicode}
	branches := p.parseAlternatives()
	if p.needsUnicode && !unicode {
		p = &parser{unparsed: source, isUnicode: true}
		branches = p.parseAlternatives()
	}
	if p.unparsed != "" {
		p.fail("unexpected )")
	}
	for _, n := range p.groupReferences {
		p.resolveGroupNumber(n)
	}
	return &syntaxTree{alternatives: branches, isUnicode: p.isUnicode, needsCaptures: len(p.groupReferences) > 0}, p.err
}

func (p *parser) fail(format string, args ...any) {
	p.err, p.unparsed = cmp.Or(p.err, fmt.Errorf(format, args...)), ""
}

func (p *parser) hasFlag(flag string) bool { return strings.Contains(p.flags, flag) }

// consumePrefix consumes the prefix if it comes next.
func (p *parser) consumePrefix(prefix string) (found bool) {
	p.unparsed, found = strings.CutPrefix(p.unparsed, prefix)
	return found
}

// consumeToken consumes a match of the token and returns its submatches, or returns nil.
func (p *parser) consumeToken(token func() *regexp.Regexp) []string {
	m := token().FindStringSubmatch(p.unparsed)
	if m != nil {
		p.unparsed = p.unparsed[len(m[0]):]
	}
	return m
}

func (p *parser) nextRune() rune {
	c, size := utf8.DecodeRuneInString(p.unparsed)
	p.unparsed, p.needsUnicode = p.unparsed[size:], p.needsUnicode || c >= utf8.RuneSelf
	return c
}

// parseAlternatives reads alternatives up to a closing parenthesis or the pattern's end.
func (p *parser) parseAlternatives() (branches [][]*node) {
	var branch []*node
	for p.skipComments(); p.unparsed != "" && p.unparsed[0] != ')'; p.skipComments() {
		if p.consumePrefix("|") {
			branches, branch = append(branches, branch), nil
		} else if nodes := p.parseItem(); len(nodes) > 0 {
			p.parseQuantifier(nodes[len(nodes)-1])
			branch = append(branch, nodes...)
		}
	}
	return append(branches, branch)
}

var (
	commentToken         = lazyTokenRegexp(`\(\?#[^)]*\)`)
	extendedCommentToken = lazyTokenRegexp(`[ \t-\r]+|#[^\n]*`)
)

func (p *parser) skipComments() {
	for p.consumeToken(commentToken) != nil || p.hasFlag("x") && p.consumeToken(extendedCommentToken) != nil {
	}
}

// parseItem reads one item, which a quantifier may follow. Only \Q gives several nodes.
func (p *parser) parseItem() []*node {
	var n *node
	switch {
	case p.consumePrefix(`\Q`):
		return p.parseQuotedLiterals()
	case p.consumePrefix(`\E`):
	case p.consumePrefix(`\`):
		n = p.parseEscape()
	case p.consumePrefix("("):
		n = p.parseGroup()
	case p.consumePrefix("["):
		n = p.parseCharacterClass()
	case p.consumePrefix("."):
		n = &node{kind: kindCharacterSet, engineSyntax: ifElse(p.hasFlag("s"), `(?s:.)`, `.`)}
	case p.consumePrefix("^"):
		n = &node{kind: ifElse(p.hasFlag("m"), kindLineStart, kindAssertion), engineSyntax: `\A`}
	case p.consumePrefix("$"):
		n = &node{kind: ifElse(p.hasFlag("m"), kindLineEnd, kindTextEnd), engineSyntax: `(?:\r?\n)?\z`}
	case p.consumeToken(quantifierToken) != nil:
		p.fail("a quantifier has nothing to repeat")
	default:
		n = p.newLiteral(p.nextRune())
	}
	if n == nil {
		return nil
	}
	return []*node{n}
}

func (p *parser) parseQuotedLiterals() (nodes []*node) {
	for p.unparsed != "" && !p.consumePrefix(`\E`) {
		nodes = append(nodes, p.newLiteral(p.nextRune()))
	}
	return nodes
}

func (p *parser) newLiteral(c rune) *node {
	return &node{kind: ifElse(c < utf8.RuneSelf && !p.hasFlag("i"), kindASCIILiteral, kindCharacterSet), engineSyntax: p.applyIgnoreCaseFlag(p.formatRune(c))}
}

// applyIgnoreCaseFlag applies the flag i to a piece of the translation.
func (p *parser) applyIgnoreCaseFlag(text string) string {
	return ifElse(p.hasFlag("i"), "(?i:"+text+")", text)
}

// Perl allows {,n} and blanks between the braces since version 5.34.
var quantifierToken = lazyTokenRegexp(`[*+?]|\{[ \t]*(?:(\d+)[ \t]*(?:(,)[ \t]*(\d*))?|(,)[ \t]*(\d+))[ \t]*\}`)

func (p *parser) parseQuantifier(n *node) {
	p.skipComments()
	m := p.consumeToken(quantifierToken)
	if m == nil {
		return
	}
	least := cmp.Or(strings.TrimLeft(m[1], "0"), "0")
	n.quantifier = ifElse(len(m[0]) == 1, m[0], "{"+least+m[2]+m[3]+m[4]+m[5]+"}")
	n.allowsZeroRepeats = m[0] != "+" && least == "0"
	if len(m[3]+m[5]) > 1 && (m[3] + m[5])[0] == '0' {
		p.fail("the quantifier %s has a leading zero", m[0])
	}
	p.skipComments()
	n.isPossessive = p.consumePrefix("+")
	if !n.isPossessive {
		// U is PCRE's flag, which keepalived's option "ungreedy" sets.
		n.isLazy = p.consumePrefix("?") != p.hasFlag("U")
	}
}

const groupNamePattern = `[A-Za-z_]\w*`

var (
	lookaroundOrAtomicOpeningToken = lazyTokenRegexp(`\?(?:[=!>]|<[=!])`)
	namedGroupOpeningToken         = lazyTokenRegexp(`\?(?:P?<(` + groupNamePattern + `)>|'(` + groupNamePattern + `)')`)
	pythonBackrefToken             = lazyTokenRegexp(`\?P=(` + groupNamePattern + `)\)`)
	groupConditionToken            = lazyTokenRegexp(`\?\((?:([1-9]\d*)|<(` + groupNamePattern + `)>|'(` + groupNamePattern + `)')\)`)
	lookaroundConditionToken       = lazyTokenRegexp(`\?\((\?<?[=!])`)
	modifiersToken                 = lazyTokenRegexp(`\?(\^?)([imsxnadpU]*)(?:-([imsxnU]*))?([:)])`)
)

// parseGroup reads what follows an opening parenthesis. It returns nil for bare modifiers,
// which last until the end of the enclosing group.
func (p *parser) parseGroup() *node {
	n, outerFlags := &node{kind: kindNonCapturingGroup, engineSyntax: "(?:"}, p.flags
	if m := p.consumeToken(pythonBackrefToken); m != nil {
		return p.newBackreference(m[1])
	} else if m := p.consumeToken(modifiersToken); m != nil {
		p.setFlags(m[1] != "", m[2], m[3])
		if m[4] == ")" {
			return nil
		}
	} else {
		p.parseGroupOpening(n)
	}
	// In Perl, modifiers outlast a conditional.
	p.parseGroupBody(n)
	if n.kind != kindConditional {
		p.flags = outerFlags
	}
	return n
}

func (p *parser) setFlags(reset bool, on, off string) {
	// As in Perl, the flag x replaces an earlier xx instead of adding to it.
	if strings.Contains(on, "x") {
		p.flags = strings.ReplaceAll(p.flags, "x", "")
	}
	p.flags = strings.Map(func(c rune) rune {
		return ifElse(strings.ContainsRune(off, c), -1, c)
	}, ifElse(reset, "", p.flags)+on)
}

// parseGroupOpening reads the part of a group that says what kind of group it is.
func (p *parser) parseGroupOpening(n *node) {
	if m := p.consumeToken(lookaroundOrAtomicOpeningToken); m != nil {
		n.engineSyntax = "(" + m[0]
	} else if m := p.consumeToken(namedGroupOpeningToken); m != nil {
		n.kind, p.groupNames = kindCaptureGroup, append(p.groupNames, m[1]+m[2])
	} else if m := p.consumeToken(groupConditionToken); m != nil {
		n.kind = kindConditional
		n.referencedGroup = m[1] + m[2] + m[3]
		p.groupReferences = append(p.groupReferences, n)
	} else if m := p.consumeToken(lookaroundConditionToken); m != nil {
		n.kind, n.condition = kindConditional, &node{kind: kindNonCapturingGroup, engineSyntax: "(" + m[1]}
		outerFlags := p.flags
		p.parseGroupBody(n.condition)
		p.flags = outerFlags
	} else if strings.HasPrefix(p.unparsed, "?") || strings.HasPrefix(p.unparsed, "*") {
		p.fail("a group that begins with %q is not supported", "("+p.unparsed[:min(len(p.unparsed), 2)])
	} else if !p.hasFlag("n") {
		n.kind, p.groupNames = kindCaptureGroup, append(p.groupNames, "")
	}
}

func (p *parser) parseGroupBody(n *node) {
	p.groupDepth++
	if p.groupDepth > maxGroupDepth {
		p.fail("groups nest too deeply")
	}
	n.alternatives = p.parseAlternatives()
	p.groupDepth--
	if !p.consumePrefix(")") {
		p.fail("missing closing )")
	}
}

// newBackreference returns a back reference to the group with the given name or number.
func (p *parser) newBackreference(target string) *node {
	n := &node{kind: kindBackreference, referencedGroup: target, engineSyntax: p.applyIgnoreCaseFlag(`\k<%s>`)}
	p.groupReferences = append(p.groupReferences, n)
	return n
}

// resolveGroupNumber turns the target into a number. regexp2 numbers named groups after the
// others, so the translation has no names.
func (p *parser) resolveGroupNumber(n *node) {
	number, err := strconv.Atoi(n.referencedGroup)
	if errors.Is(err, strconv.ErrSyntax) {
		number = slices.Index(p.groupNames, n.referencedGroup) + 1
		if slices.Contains(p.groupNames[number:], n.referencedGroup) {
			p.fail("several groups are named %s", n.referencedGroup)
		}
	}
	if number < 1 || number > len(p.groupNames) {
		p.fail("there is no group %s", n.referencedGroup)
	}
	n.referencedGroup = strconv.Itoa(number)
}
