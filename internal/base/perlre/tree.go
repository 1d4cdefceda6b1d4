package perlre

import (
	"fmt"
	"slices"
	"strings"
)

// A syntaxTree is a parsed pattern.
type syntaxTree struct {
	alternatives [][]*node
	// isUnicode is true if the pattern matches UTF-8 instead of bytes.
	isUnicode bool
	// needsCaptures is true if a back reference or a conditional names a group. Otherwise
	// groups need not capture, which saves the backtracking engine time and memory.
	needsCaptures bool
}

type nodeKind uint8

const (
	// kindASCIILiteral is one character below 0x80.
	kindASCIILiteral nodeKind = iota
	// kindCharacterSet is one character of any other set.
	kindCharacterSet
	// kindLineBreak is \R. The node's text is the class \v.
	kindLineBreak
	// kindAssertion is a position that the engines define as Perl does.
	kindAssertion
	// kindWordBoundary is \b or \B.
	kindWordBoundary
	// kindLineStart is ^ with the flag m.
	kindLineStart
	// kindLineEnd is $ with the flag m.
	kindLineEnd
	// kindTextEnd is $ or \Z. The node's text matches the line end that may follow.
	kindTextEnd
	// kindBackreference is a back reference. The node's text is a format for its target.
	kindBackreference
	// kindNonCapturingGroup is a group that does not capture. The node's text is its opening.
	kindNonCapturingGroup
	// kindCaptureGroup is a group with a number.
	kindCaptureGroup
	// kindConditional is a group with a target or a condition.
	kindConditional
)

// A node is an item of a pattern with its quantifier.
type node struct {
	kind nodeKind
	// engineSyntax is the node's text in the syntax that both Go's regexp and regexp2 read.
	engineSyntax string
	alternatives [][]*node
	// referencedGroup is the number of the group that a reference or a conditional names.
	referencedGroup string
	condition       *node

	// quantifier is the quantifier, or "" if there is none.
	quantifier                              string
	allowsZeroRepeats, isLazy, isPossessive bool
}

// alwaysConsumesInput reports whether every match of the node has at least one character.
func (n *node) alwaysConsumesInput() bool {
	if n.kind == kindCaptureGroup || n.kind == kindNonCapturingGroup && n.engineSyntax == "(?:" {
		return !n.allowsZeroRepeats && !slices.ContainsFunc(n.alternatives, func(branch []*node) bool {
			return !slices.ContainsFunc(branch, (*node).alwaysConsumesInput)
		})
	}
	return !n.allowsZeroRepeats && (n.kind == kindASCIILiteral || n.kind == kindCharacterSet || n.kind == kindLineBreak)
}

// matchesSameAsBytesAndUTF8 reports whether the branches give the same answer for bytes and for UTF-8.
func matchesSameAsBytesAndUTF8(branches [][]*node) bool {
	return !slices.ContainsFunc(slices.Concat(branches...), func(n *node) bool {
		return n.kind == kindCharacterSet || n.kind == kindLineBreak || n.engineSyntax == `\B` || !matchesSameAsBytesAndUTF8(n.alternatives)
	})
}

// utf8EffectOnMatches reports whether reading a text as UTF-8 instead of bytes may add matches
// (gains) or remove them (loses). It adds matches if the branches count characters outside
// ASCII, or name some of them. Common patterns such as (?i)error.*\d do neither, so a page is
// searched for them only once. Inside a negative look-around such nodes remove matches
// instead.
func utf8EffectOnMatches(branches [][]*node) (gains, loses bool) {
	const allHighBytes = `\x{e080}-\x{e0ff}`
	for _, n := range slices.Concat(branches...) {
		text := strings.ReplaceAll(n.engineSyntax, allHighBytes, ".")
		takesAll, takesSome := strings.Contains(text, ".") || strings.Contains(text, "[^"), strings.Contains(text, `\x{e0`)
		inner := n.alternatives
		if n.condition != nil {
			inner = append(slices.Clip(inner), []*node{n.condition})
		}
		innerGains, innerLoses := utf8EffectOnMatches(inner)
		if n.engineSyntax == "(?!" || n.engineSyntax == "(?<!" {
			innerGains, innerLoses = innerLoses, innerGains
		}
		gains = gains || innerGains || takesSome || takesAll && n.quantifier != "*" && n.quantifier != "+"
		loses = loses || innerLoses
	}
	return gains, loses
}

// A continuation describes what the pattern requires after a node. Perl's anchors such as $
// need a look-ahead, which Go's regexp lacks. In nearly all patterns, knowing what follows
// lets the translator write the anchor without a look-ahead.
type continuation uint8

const (
	// followedByUnknown means that nothing is known about what follows.
	followedByUnknown continuation = iota
	// followedByPatternEnd means that the match is complete.
	followedByPatternEnd
	// followedByCharacter means that at least one more character must match.
	followedByCharacter
)

// A translator writes a tree in the syntax of one of the engines.
type translator struct {
	strings.Builder
	*syntaxTree
	forBacktrackingEngine bool
}

// translate returns the pattern in the syntax of an engine. A translation for Go's engine
// does not compile if that engine cannot express the pattern.
func (t *syntaxTree) translate(backtracking bool) string {
	w := translator{syntaxTree: t, forBacktrackingEngine: backtracking}
	w.writeAlternatives(t.alternatives, followedByPatternEnd)
	return w.String()
}

func (t *translator) writeAlternatives(branches [][]*node, after continuation) {
	for i, branch := range branches {
		t.WriteString(ifElse(i > 0, "|", ""))
		for j, n := range branch {
			switch rest := branch[j+1:]; {
			case t.forBacktrackingEngine:
				t.writeNodeWithQuantifier(n, followedByUnknown)
			case after == followedByCharacter || slices.ContainsFunc(rest, (*node).alwaysConsumesInput):
				t.writeNodeWithQuantifier(n, followedByCharacter)
			case len(rest) == 0 && (n.quantifier == "" || n.quantifier == "?"):
				t.writeNodeWithQuantifier(n, after)
			default:
				t.writeNodeWithQuantifier(n, followedByUnknown)
			}
		}
	}
}

// atomicGroupOpening opens an atomic group within a named one, which shifts no group's number.
// regexp2 would otherwise merge (?>a+){2} into a{2,}, and let it backtrack.
const atomicGroupOpening = "(?<atomic>(?>"

func (t *translator) writeNodeWithQuantifier(n *node, after continuation) {
	if n.quantifier == "" {
		t.writeNode(n, after)
		return
	}
	t.WriteString(ifElse(n.isPossessive, atomicGroupOpening+"(?:", "(?:"))
	t.writeNode(n, after)
	t.WriteString(")" + n.quantifier + ifElse(n.isLazy, "?", "") + ifElse(n.isPossessive, "))", ""))
}

const asciiWordBoundaryPattern = `(?<=\w)(?!\w)|(?<!\w)(?=\w)`

func (t *translator) writeNode(n *node, after continuation) {
	text := n.engineSyntax
	switch n.kind {
	case kindASCIILiteral, kindCharacterSet, kindAssertion:
	case kindLineBreak:
		text = ifElse(after == followedByPatternEnd, text, `(?>\r\n|`+text+`)`)
	case kindWordBoundary:
		if t.forBacktrackingEngine && t.isUnicode { // regexp2's own \b counts all letters of Unicode
			text = ifElse(text == `\b`, "(?=", "(?!") + asciiWordBoundaryPattern + ")"
		}
	// In Perl no line starts after a final line end.
	case kindLineStart:
		text = ifElse(after == followedByCharacter, `(?m:^)`, `(?:\A|(?m:^)(?!\z))`)
	case kindLineEnd:
		text = [...]string{followedByUnknown: `(?=\n|(?:\r\n)?\z)`, followedByPatternEnd: `(?:(?m:$)|\r\n\z)`, followedByCharacter: `(?m:$)`}[after]
	case kindTextEnd:
		text = ifElse(after == followedByPatternEnd, text, "(?="+text+")")
	case kindBackreference:
		text = fmt.Sprintf(text, n.referencedGroup)
	case kindNonCapturingGroup, kindCaptureGroup, kindConditional:
		t.writeGroupOpening(n)
		t.writeAlternatives(n.alternatives, after)
		text = ifElse(n.kind == kindConditional && len(n.alternatives) == 1, "|)", ifElse(n.engineSyntax == "(?>", "))", ")"))
	}
	t.WriteString(text)
}

func (t *translator) writeGroupOpening(n *node) {
	switch {
	case n.condition != nil:
		t.WriteString("(?")
		t.writeNode(n.condition, followedByUnknown)
	case n.kind == kindConditional:
		t.WriteString("(?(" + n.referencedGroup + ")")
	case n.engineSyntax == "(?>":
		t.WriteString(atomicGroupOpening)
	default:
		t.WriteString(ifElse(n.kind == kindCaptureGroup && t.needsCaptures, "(", n.engineSyntax))
	}
}
