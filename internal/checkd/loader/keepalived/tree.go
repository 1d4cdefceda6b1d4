package keepalived

import (
	"slices"
	"strings"

	"saru/internal/base/input"
	"saru/internal/checkd/loader/keywords"
	"saru/internal/checkd/settings"
)

// A statement is a statement with its block. A nil node stands for a missing statement.
type statement struct {
	at   settings.FileLine
	name string
	args []string
	// line is the whole line, for the statements that keepalived splits in another way.
	line     string
	parent   *statement
	children []*statement
	hasBlock bool
	isUsed   bool
	// depth is the number of enclosing blocks.
	depth uint8
	// lastChildByNames keeps the results of lastChild for a large block, in which each child may
	// look for an inherited statement.
	lastChildByNames map[string]*statement
}

// childrenNamed returns the children with one of the names, and marks them as used.
func (s *statement) childrenNamed(names ...string) (found []*statement) {
	if s == nil {
		return nil
	}
	for _, child := range s.children {
		if slices.Contains(names, child.name) {
			child.isUsed, found = true, append(found, child)
		}
	}
	return found
}

// lastChild returns the last child with one of the names.
func (s *statement) lastChild(names ...string) *statement {
	const smallBlock = 32
	if s == nil || len(s.children) <= smallBlock {
		return s.searchLastChild(names)
	}
	key := strings.Join(names, " ")
	last, known := s.lastChildByNames[key]
	if !known {
		if s.lastChildByNames == nil {
			s.lastChildByNames = map[string]*statement{}
		}
		last = s.searchLastChild(names)
		s.lastChildByNames[key] = last
	}
	return last
}

func (s *statement) searchLastChild(names []string) *statement {
	if found := s.childrenNamed(names...); len(found) > 0 {
		return found[len(found)-1]
	}
	return nil
}

// firstChild returns the first child with the name, and marks it as used. It is for the
// statements whose repetitions keepalived ignores.
func (s *statement) firstChild(name string) *statement {
	for _, child := range s.children {
		if child.name == name {
			child.isUsed = true
			return child
		}
	}
	return nil
}

// findInherited returns the last statement with one of the names in s, or else in the nearest
// enclosing block that has one. It does not search the top level.
func (s *statement) findInherited(names ...string) (innermost *statement) {
	for ; s.parent != nil; s = s.parent {
		if found := s.lastChild(names...); innermost == nil {
			innermost = found
		}
	}
	return innermost
}

func (s *statement) arg(i int) string {
	if s == nil || i >= len(s.args) {
		return ""
	}
	return s.args[i]
}

// A treeBuilder assembles lines into nested statements.
type treeBuilder struct {
	*settings.Report
	// openBlock is the innermost open block.
	openBlock *statement
	// currentLine is the line whose words are being added.
	currentLine string
	wordCount   int
	// serviceCount counts the virtual servers, and unknownCount the statements outside lists whose
	// keywords are unknown.
	serviceCount, unknownCount int
	braceState
}

// countWords reports whether all limits are still kept with n more words.
func (t *treeBuilder) countWords(at settings.FileLine, n int) bool {
	t.wordCount += n
	if t.wordCount > input.MaxWords {
		t.RefuseAtLimit(at, "the configuration has more than %s words; use groups, or divide the services among directors", input.FormatCount(input.MaxWords))
	}
	return !t.HasExceededLimit()
}

// countStatement applies the limits that need not wait for the end of the file.
func (t *treeBuilder) countStatement(n *statement) {
	if n.name == "virtual_server" {
		t.serviceCount++
		t.CheckSectionCount(n.at, t.serviceCount)
	} else if _, isKnown := keywords.Find(n.parent.tableName(), n.name); !isKnown && !n.parent.isList() {
		t.unknownCount++
		if t.unknownCount > input.MaxUnknownKeywords {
			t.RefuseAtLimit(n.at, "the configuration has more than %s unknown keywords; is it the right file?", input.FormatCount(input.MaxUnknownKeywords))
		}
	}
}

func (t *treeBuilder) addLine(at settings.FileLine, words []word) {
	var current *statement
	for _, w := range words {
		switch siblings := t.openBlock.children; {
		case w == word{text: "{"} && len(siblings) > 0 && !siblings[len(siblings)-1].hasBlock:
			t.openBlock, current = siblings[len(siblings)-1], nil
			t.openBlock.hasBlock = true
			if t.openBlock.depth >= input.MaxDepth {
				t.RefuseAtLimit(at, `blocks are nested more than %d deep; a "}" may be missing above`, input.MaxDepth)
				return
			}
		case w == word{text: "}"} && t.openBlock.parent != nil:
			t.openBlock, current = t.openBlock.parent, nil
		case w == word{text: "{"}, w == word{text: "}"}:
			t.isUnbalanced = true
			t.MarkIncomplete(at, "the braces do not balance")
		case current == nil:
			current = &statement{at: at, name: w.text, line: t.currentLine, parent: t.openBlock}
			if t.openBlock.parent != nil {
				current.depth = t.openBlock.depth + 1
			}
			t.openBlock.children = append(siblings, current)
			t.countStatement(current)
		default:
			current.args = append(current.args, w.text)
		}
	}
}
