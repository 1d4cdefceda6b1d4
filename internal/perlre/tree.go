package perlre

import (
	"fmt"
	"slices"
	"strings"
)

// A tree is a parsed pattern.
type tree struct {
	branches [][]*node
	// unicode says that the pattern reads UTF-8 instead of bytes.
	unicode bool
	// captures says that something refers to a group. If nothing does, groups need not
	// capture, which saves the backtracking engine time and memory.
	captures bool
}

type kind uint8

const (
	ascii       kind = iota // one character below 0x80
	set                     // one character of any other set
	lineBreak               // \R; the text is \v
	assertion               // a position that the engines define as Perl does
	boundary                // \b or \B
	lineStart               // ^ with the flag m
	lineEnd                 // $ with the flag m
	textEnd                 // $ or \Z; the text matches what may follow
	reference               // the text is a format for the target
	group                   // the text opens it
	capture                 // a group with a number
	conditional             // a group with a target or a condition
)

// A node is an item of a pattern with its quantifier.
type node struct {
	kind kind
	// text is in the syntax of the engines.
	text     string
	branches [][]*node
	// target is the number of the group that a reference or a conditional names.
	target    string
	condition *node

	// repeat is the quantifier, or "" if there is none.
	repeat                     string
	optional, lazy, possessive bool
}

// consumes reports whether every match of the node has at least one character.
func (n *node) consumes() bool {
	if n.kind == capture || n.kind == group && n.text == "(?:" {
		return !n.optional && !slices.ContainsFunc(n.branches, func(branch []*node) bool {
			return !slices.ContainsFunc(branch, (*node).consumes)
		})
	}
	return !n.optional && (n.kind == ascii || n.kind == set || n.kind == lineBreak)
}

// ignoresEncoding reports whether the branches give the same answer for bytes and for UTF-8.
func ignoresEncoding(branches [][]*node) bool {
	return !slices.ContainsFunc(slices.Concat(branches...), func(n *node) bool {
		return n.kind == set || n.kind == lineBreak || n.text == `\B` || !ignoresEncoding(n.branches)
	})
}

// gainsByDecoding reports whether the branches may match a text as UTF-8 that they do not match
// as bytes. They must count characters outside ASCII, or name some of them. Common patterns
// such as (?i)error.*\d do neither, so a page is searched for them only once.
// Such nodes inside a negative look-around have the opposite effect, and are reported apart.
func gainsByDecoding(branches [][]*node) (gains, negated bool) {
	const allHighBytes = `\x{e080}-\x{e0ff}`
	for _, n := range slices.Concat(branches...) {
		text := strings.ReplaceAll(n.text, allHighBytes, ".")
		takesAll, takesSome := strings.Contains(text, ".") || strings.Contains(text, "[^"), strings.Contains(text, `\x{e0`)
		inner := n.branches
		if n.condition != nil {
			inner = append(slices.Clip(inner), []*node{n.condition})
		}
		innerGains, innerNegated := gainsByDecoding(inner)
		if n.text == "(?!" || n.text == "(?<!" {
			innerGains, innerNegated = innerNegated, innerGains
		}
		gains = gains || innerGains || takesSome || takesAll && n.repeat != "*" && n.repeat != "+"
		negated = negated || innerNegated
	}
	return gains, negated
}

// A sequel says what the pattern demands after a node. Perl's anchors look ahead, which
// Go's engine cannot do, but in nearly all patterns the sequel makes it needless.
type sequel uint8

const (
	anything   sequel = iota
	nothing           // the match is complete
	characters        // at least one more character
)

// A writer translates a tree for one of the engines.
type writer struct {
	strings.Builder
	*tree
	backtracking bool
}

// translate returns the pattern in the syntax of an engine. A translation for Go's engine
// does not compile if that engine cannot express the pattern.
func (t *tree) translate(backtracking bool) string {
	w := writer{tree: t, backtracking: backtracking}
	w.writeBranches(t.branches, nothing)
	return w.String()
}

func (w *writer) writeBranches(branches [][]*node, after sequel) {
	for i, branch := range branches {
		w.WriteString(choose(i > 0, "|", ""))
		for j, n := range branch {
			switch rest := branch[j+1:]; {
			case w.backtracking:
				w.writeRepeated(n, anything)
			case after == characters || slices.ContainsFunc(rest, (*node).consumes):
				w.writeRepeated(n, characters)
			case len(rest) == 0 && (n.repeat == "" || n.repeat == "?"):
				w.writeRepeated(n, after)
			default:
				w.writeRepeated(n, anything)
			}
		}
	}
}

// atomicOpening opens an atomic group within a named one, which shifts no group's number.
// regexp2 would otherwise merge (?>a+){2} into a{2,}, and let it backtrack.
const atomicOpening = "(?<atomic>(?>"

func (w *writer) writeRepeated(n *node, after sequel) {
	if n.repeat == "" {
		w.writeNode(n, after)
		return
	}
	w.WriteString(choose(n.possessive, atomicOpening+"(?:", "(?:"))
	w.writeNode(n, after)
	w.WriteString(")" + n.repeat + choose(n.lazy, "?", "") + choose(n.possessive, "))", ""))
}

const asciiBoundary = `(?<=\w)(?!\w)|(?<!\w)(?=\w)`

func (w *writer) writeNode(n *node, after sequel) {
	text := n.text
	switch n.kind {
	case ascii, set, assertion:
	case lineBreak:
		text = choose(after == nothing, text, `(?>\r\n|`+text+`)`)
	case boundary:
		if w.backtracking && w.unicode { // regexp2's own \b counts all letters of Unicode
			text = choose(text == `\b`, "(?=", "(?!") + asciiBoundary + ")"
		}
	case lineStart: // in Perl no line starts after a final line end
		text = choose(after == characters, `(?m:^)`, `(?:\A|(?m:^)(?!\z))`)
	case lineEnd:
		text = [...]string{anything: `(?=\n|(?:\r\n)?\z)`, nothing: `(?:(?m:$)|\r\n\z)`, characters: `(?m:$)`}[after]
	case textEnd:
		text = choose(after == nothing, text, "(?="+text+")")
	case reference:
		text = fmt.Sprintf(text, n.target)
	case group, capture, conditional:
		w.writeOpening(n)
		w.writeBranches(n.branches, after)
		text = choose(n.kind == conditional && len(n.branches) == 1, "|)", choose(n.text == "(?>", "))", ")"))
	}
	w.WriteString(text)
}

func (w *writer) writeOpening(n *node) {
	switch {
	case n.condition != nil:
		w.WriteString("(?")
		w.writeNode(n.condition, anything)
	case n.kind == conditional:
		w.WriteString("(?(" + n.target + ")")
	case n.text == "(?>":
		w.WriteString(atomicOpening)
	default:
		w.WriteString(choose(n.kind == capture && w.captures, "(", n.text))
	}
}
