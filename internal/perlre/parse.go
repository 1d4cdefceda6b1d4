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

// maxDepth bounds the nesting of groups, and with it the parser's recursion.
const maxDepth = 1000

// A parser reads the syntax of perlre(1). After an error it acts as if the pattern had ended.
type parser struct {
	rest  string
	err   error
	depth int

	// flags holds the letters of the modifiers that are in force.
	flags string
	// groupNames has the name of each capture group so far, or "" for a group without a name.
	groupNames []string
	references []*node

	// isUnicode is true if characters are code points instead of bytes.
	unicode bool
	// needsUnicode is true once the pattern has named a Unicode character or property. It must
	// then be parsed with isUnicode set.
	needsUnicode bool
}

// parse returns the syntax tree of a pattern. If unicode is true, the tree matches UTF-8
// instead of bytes even if the pattern names no Unicode character.
func parse(source string, unicode bool) (*tree, error) {
	p := &parser{rest: source, unicode: unicode}
	branches := p.parseBranches()
	if p.needsUnicode && !unicode {
		p = &parser{rest: source, unicode: true}
		branches = p.parseBranches()
	}
	if p.rest != "" {
		p.fail("unexpected )")
	}
	for _, n := range p.references {
		p.resolveReference(n)
	}
	return &tree{branches: branches, unicode: p.unicode, needsCaptures: len(p.references) > 0}, p.err
}

func (p *parser) fail(format string, args ...any) {
	p.err, p.rest = cmp.Or(p.err, fmt.Errorf(format, args...)), ""
}

func (p *parser) hasFlag(flag string) bool { return strings.Contains(p.flags, flag) }

// skip consumes the prefix if it comes next.
func (p *parser) skip(prefix string) (found bool) {
	p.rest, found = strings.CutPrefix(p.rest, prefix)
	return found
}

// scan consumes a match of the token and returns its submatches, or returns nil.
func (p *parser) scan(token func() *regexp.Regexp) []string {
	m := token().FindStringSubmatch(p.rest)
	if m != nil {
		p.rest = p.rest[len(m[0]):]
	}
	return m
}

func (p *parser) nextRune() rune {
	c, size := utf8.DecodeRuneInString(p.rest)
	p.rest, p.needsUnicode = p.rest[size:], p.needsUnicode || c >= utf8.RuneSelf
	return c
}

// parseBranches reads alternatives up to a closing parenthesis or the pattern's end.
func (p *parser) parseBranches() (branches [][]*node) {
	var branch []*node
	for p.skipComments(); p.rest != "" && p.rest[0] != ')'; p.skipComments() {
		if p.skip("|") {
			branches, branch = append(branches, branch), nil
		} else if nodes := p.parseItem(); len(nodes) > 0 {
			p.parseQuantifier(nodes[len(nodes)-1])
			branch = append(branch, nodes...)
		}
	}
	return append(branches, branch)
}

var (
	commentToken         = lazyToken(`\(\?#[^)]*\)`)
	extendedCommentToken = lazyToken(`[ \t-\r]+|#[^\n]*`)
)

func (p *parser) skipComments() {
	for p.scan(commentToken) != nil || p.hasFlag("x") && p.scan(extendedCommentToken) != nil {
	}
}

// parseItem reads one item, which a quantifier may follow. Only \Q gives several nodes.
func (p *parser) parseItem() []*node {
	var n *node
	switch {
	case p.skip(`\Q`):
		return p.parseQuoted()
	case p.skip(`\E`):
	case p.skip(`\`):
		n = p.parseEscape()
	case p.skip("("):
		n = p.parseGroup()
	case p.skip("["):
		n = p.parseClass()
	case p.skip("."):
		n = &node{kind: kindSet, text: ifElse(p.hasFlag("s"), `(?s:.)`, `.`)}
	case p.skip("^"):
		n = &node{kind: ifElse(p.hasFlag("m"), kindLineStart, kindAssertion), text: `\A`}
	case p.skip("$"):
		n = &node{kind: ifElse(p.hasFlag("m"), kindLineEnd, kindTextEnd), text: `(?:\r?\n)?\z`}
	case p.scan(quantifierToken) != nil:
		p.fail("a quantifier has nothing to repeat")
	default:
		n = p.newLiteral(p.nextRune())
	}
	if n == nil {
		return nil
	}
	return []*node{n}
}

func (p *parser) parseQuoted() (nodes []*node) {
	for p.rest != "" && !p.skip(`\E`) {
		nodes = append(nodes, p.newLiteral(p.nextRune()))
	}
	return nodes
}

func (p *parser) newLiteral(c rune) *node {
	return &node{kind: ifElse(c < utf8.RuneSelf && !p.hasFlag("i"), kindASCII, kindSet), text: p.foldCase(p.formatRune(c))}
}

// foldCase applies the flag i to a piece of the translation.
func (p *parser) foldCase(text string) string { return ifElse(p.hasFlag("i"), "(?i:"+text+")", text) }

// Perl allows {,n} and blanks between the braces since version 5.34.
var quantifierToken = lazyToken(`[*+?]|\{[ \t]*(?:(\d+)[ \t]*(?:(,)[ \t]*(\d*))?|(,)[ \t]*(\d+))[ \t]*\}`)

func (p *parser) parseQuantifier(n *node) {
	p.skipComments()
	m := p.scan(quantifierToken)
	if m == nil {
		return
	}
	least := cmp.Or(strings.TrimLeft(m[1], "0"), "0")
	n.repeat = ifElse(len(m[0]) == 1, m[0], "{"+least+m[2]+m[3]+m[4]+m[5]+"}")
	n.optional = m[0] != "+" && least == "0"
	if len(m[3]+m[5]) > 1 && (m[3] + m[5])[0] == '0' {
		p.fail("the quantifier %s has a leading zero", m[0])
	}
	p.skipComments()
	if n.possessive = p.skip("+"); !n.possessive {
		// U is PCRE's flag, which keepalived's option "ungreedy" sets.
		n.lazy = p.skip("?") != p.hasFlag("U")
	}
}

const groupName = `[A-Za-z_]\w*`

var (
	plainOpening        = lazyToken(`\?(?:[=!>]|<[=!])`)
	namedOpening        = lazyToken(`\?(?:P?<(` + groupName + `)>|'(` + groupName + `)')`)
	pythonReference     = lazyToken(`\?P=(` + groupName + `)\)`)
	groupCondition      = lazyToken(`\?\((?:([1-9]\d*)|<(` + groupName + `)>|'(` + groupName + `)')\)`)
	lookaroundCondition = lazyToken(`\?\((\?<?[=!])`)
	modifiersToken      = lazyToken(`\?(\^?)([imsxnadpU]*)(?:-([imsxnU]*))?([:)])`)
)

// parseGroup reads what follows an opening parenthesis. It returns nil for bare modifiers,
// which last until the end of the enclosing group.
func (p *parser) parseGroup() *node {
	n, outerFlags := &node{kind: kindGroup, text: "(?:"}, p.flags
	if m := p.scan(pythonReference); m != nil {
		return p.newReference(m[1])
	} else if m := p.scan(modifiersToken); m != nil {
		p.setFlags(m[1] != "", m[2], m[3])
		if m[4] == ")" {
			return nil
		}
	} else {
		p.parseOpening(n)
	}
	// In Perl, modifiers outlast a conditional.
	if p.parseGroupBody(n); n.kind != kindConditional {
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

// parseOpening reads the part of a group that says what kind of group it is.
func (p *parser) parseOpening(n *node) {
	if m := p.scan(plainOpening); m != nil {
		n.text = "(" + m[0]
	} else if m := p.scan(namedOpening); m != nil {
		n.kind, p.groupNames = kindCapture, append(p.groupNames, m[1]+m[2])
	} else if m := p.scan(groupCondition); m != nil {
		n.kind, n.target, p.references = kindConditional, m[1]+m[2]+m[3], append(p.references, n)
	} else if m := p.scan(lookaroundCondition); m != nil {
		n.kind, n.condition = kindConditional, &node{kind: kindGroup, text: "(" + m[1]}
		outerFlags := p.flags
		p.parseGroupBody(n.condition)
		p.flags = outerFlags
	} else if strings.HasPrefix(p.rest, "?") || strings.HasPrefix(p.rest, "*") {
		p.fail("a group that begins with %q is not supported", "("+p.rest[:min(len(p.rest), 2)])
	} else if !p.hasFlag("n") {
		n.kind, p.groupNames = kindCapture, append(p.groupNames, "")
	}
}

func (p *parser) parseGroupBody(n *node) {
	if p.depth++; p.depth > maxDepth {
		p.fail("groups nest too deeply")
	}
	n.branches = p.parseBranches()
	if p.depth--; !p.skip(")") {
		p.fail("missing closing )")
	}
}

// newReference returns a back reference to the group with the given name or number.
func (p *parser) newReference(target string) *node {
	n := &node{kind: kindReference, target: target, text: p.foldCase(`\k<%s>`)}
	p.references = append(p.references, n)
	return n
}

// resolveReference turns the target into a number. regexp2 numbers named groups after the
// others, so the translation has no names.
func (p *parser) resolveReference(n *node) {
	number, err := strconv.Atoi(n.target)
	if errors.Is(err, strconv.ErrSyntax) {
		if number = slices.Index(p.groupNames, n.target) + 1; slices.Contains(p.groupNames[number:], n.target) {
			p.fail("several groups are named %s", n.target)
		}
	}
	if number < 1 || number > len(p.groupNames) {
		p.fail("there is no group %s", n.target)
	}
	n.target = strconv.Itoa(number)
}
