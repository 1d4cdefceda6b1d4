package perlre

import (
	"fmt"
	"slices"
	"strings"
)

// A tree is a parsed pattern.
type tree struct {
	branches [][]*node
	// isUnicode is true if the pattern matches UTF-8 instead of bytes.
	unicode bool
	// needsCaptures is true if a back reference or a conditional names a group. Otherwise
	// groups need not capture, which saves the backtracking engine time and memory.
	needsCaptures bool
}

type nodeKind uint8

const (
	// kindASCII is one character below 0x80.
	kindASCII nodeKind = iota
	// kindSet is one character of any other set.
	kindSet
	// kindLineBreak is \R. The node's text is the class \v.
	kindLineBreak
	// kindAssertion is a position that the engines define as Perl does.
	kindAssertion
	// kindBoundary is \b or \B.
	kindBoundary
	// kindLineStart is ^ with the flag m.
	kindLineStart
	// kindLineEnd is $ with the flag m.
	kindLineEnd
	// kindTextEnd is $ or \Z. The node's text matches the line end that may follow.
	kindTextEnd
	// kindReference is a back reference. The node's text is a format for its target.
	kindReference
	// kindGroup is a group that does not capture. The node's text is its opening.
	kindGroup
	// kindCapture is a group with a number.
	kindCapture
	// kindConditional is a group with a target or a condition.
	kindConditional
)

// A node is an item of a pattern with its quantifier.
type node struct {
	kind nodeKind
	// engineSyntax is the node's text in the syntax that both Go's regexp and regexp2 read.
	text     string
	branches [][]*node
	// target is the number of the group that a reference or a conditional names.
	target    string
	condition *node

	// repeat is the quantifier, or "" if there is none.
	repeat                     string
	optional, lazy, possessive bool
}

// alwaysConsumes reports whether every match of the node has at least one character.
func (n *node) alwaysConsumes() bool {
	if n.kind == kindCapture || n.kind == kindGroup && n.text == "(?:" {
		return !n.optional && !slices.ContainsFunc(n.branches, func(branch []*node) bool {
			return !slices.ContainsFunc(branch, (*node).alwaysConsumes)
		})
	}
	return !n.optional && (n.kind == kindASCII || n.kind == kindSet || n.kind == kindLineBreak)
}

// ignoresEncoding reports whether the branches give the same answer for bytes and for UTF-8.
func ignoresEncoding(branches [][]*node) bool {
	return !slices.ContainsFunc(slices.Concat(branches...), func(n *node) bool {
		return n.kind == kindSet || n.kind == kindLineBreak || n.text == `\B` || !ignoresEncoding(n.branches)
	})
}

// utf8EffectOnMatches reports whether reading a text as UTF-8 instead of bytes may add matches
// (gains) or remove them (loses). It adds matches if the branches count characters outside
// ASCII, or name some of them. Common patterns such as (?i)error.*\d do neither, so a page is
// searched for them only once. Inside a negative look-around such nodes remove matches
// instead.
func decodingEffects(branches [][]*node) (gains, loses bool) {
	const allHighBytes = `\x{e080}-\x{e0ff}`
	for _, n := range slices.Concat(branches...) {
		text := strings.ReplaceAll(n.text, allHighBytes, ".")
		takesAll, takesSome := strings.Contains(text, ".") || strings.Contains(text, "[^"), strings.Contains(text, `\x{e0`)
		inner := n.branches
		if n.condition != nil {
			inner = append(slices.Clip(inner), []*node{n.condition})
		}
		innerGains, innerLoses := decodingEffects(inner)
		if n.text == "(?!" || n.text == "(?<!" {
			innerGains, innerLoses = innerLoses, innerGains
		}
		gains = gains || innerGains || takesSome || takesAll && n.repeat != "*" && n.repeat != "+"
		loses = loses || innerLoses
	}
	return gains, loses
}

// A continuation describes what the pattern requires after a node. Perl's anchors such as $
// need a look-ahead, which Go's regexp lacks. In nearly all patterns, knowing what follows
// lets the translator write the anchor without a look-ahead.
type continuation uint8

const (
	// thenUnknown means that nothing is known about what follows.
	thenUnknown continuation = iota
	// thenEnd means that the match is complete.
	thenEnd
	// thenCharacter means that at least one more character must match.
	thenCharacter
)

// A translator writes a tree in the syntax of one of the engines.
type translator struct {
	strings.Builder
	*tree
	backtracking bool
}

// translate returns the pattern in the syntax of an engine. A translation for Go's engine
// does not compile if that engine cannot express the pattern.
func (t *tree) translate(backtracking bool) string {
	w := translator{tree: t, backtracking: backtracking}
	w.writeBranches(t.branches, thenEnd)
	return w.String()
}

func (w *translator) writeBranches(branches [][]*node, after continuation) {
	for i, branch := range branches {
		w.WriteString(ifElse(i > 0, "|", ""))
		for j, n := range branch {
			switch rest := branch[j+1:]; {
			case w.backtracking:
				w.writeRepeated(n, thenUnknown)
			case after == thenCharacter || slices.ContainsFunc(rest, (*node).alwaysConsumes):
				w.writeRepeated(n, thenCharacter)
			case len(rest) == 0 && (n.repeat == "" || n.repeat == "?"):
				w.writeRepeated(n, after)
			default:
				w.writeRepeated(n, thenUnknown)
			}
		}
	}
}

// atomicOpening opens an atomic group within a named one, which shifts no group's number.
// regexp2 would otherwise merge (?>a+){2} into a{2,}, and let it backtrack.
const atomicOpening = "(?<atomic>(?>"

func (w *translator) writeRepeated(n *node, after continuation) {
	if n.repeat == "" {
		w.writeNode(n, after)
		return
	}
	w.WriteString(ifElse(n.possessive, atomicOpening+"(?:", "(?:"))
	w.writeNode(n, after)
	w.WriteString(")" + n.repeat + ifElse(n.lazy, "?", "") + ifElse(n.possessive, "))", ""))
}

const asciiBoundary = `(?<=\w)(?!\w)|(?<!\w)(?=\w)`

func (w *translator) writeNode(n *node, after continuation) {
	text := n.text
	switch n.kind {
	case kindASCII, kindSet, kindAssertion:
	case kindLineBreak:
		text = ifElse(after == thenEnd, text, `(?>\r\n|`+text+`)`)
	case kindBoundary:
		if w.backtracking && w.unicode { // regexp2's own \b counts all letters of Unicode
			text = ifElse(text == `\b`, "(?=", "(?!") + asciiBoundary + ")"
		}
	// In Perl no line starts after a final line end.
	case kindLineStart:
		text = ifElse(after == thenCharacter, `(?m:^)`, `(?:\A|(?m:^)(?!\z))`)
	case kindLineEnd:
		text = [...]string{thenUnknown: `(?=\n|(?:\r\n)?\z)`, thenEnd: `(?:(?m:$)|\r\n\z)`, thenCharacter: `(?m:$)`}[after]
	case kindTextEnd:
		text = ifElse(after == thenEnd, text, "(?="+text+")")
	case kindReference:
		text = fmt.Sprintf(text, n.target)
	case kindGroup, kindCapture, kindConditional:
		w.writeOpening(n)
		w.writeBranches(n.branches, after)
		text = ifElse(n.kind == kindConditional && len(n.branches) == 1, "|)", ifElse(n.text == "(?>", "))", ")"))
	}
	w.WriteString(text)
}

func (w *translator) writeOpening(n *node) {
	switch {
	case n.condition != nil:
		w.WriteString("(?")
		w.writeNode(n.condition, thenUnknown)
	case n.kind == kindConditional:
		w.WriteString("(?(" + n.target + ")")
	case n.text == "(?>":
		w.WriteString(atomicOpening)
	default:
		w.WriteString(ifElse(n.kind == kindCapture && w.needsCaptures, "(", n.text))
	}
}
