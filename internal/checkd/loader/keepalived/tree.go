package keepalived

import (
	"slices"

	"saru/internal/checkd/settings"
)

// A node is a statement with its block. A nil node stands for a missing statement.
type node struct {
	at       settings.Place
	name     string
	args     []string
	hasBlock bool
	parent   *node
	children []*node
	used     bool
}

// all returns the children with one of the names, and marks them as used.
func (n *node) all(names ...string) (found []*node) {
	if n == nil {
		return nil
	}
	for _, child := range n.children {
		if slices.Contains(names, child.name) {
			child.used, found = true, append(found, child)
		}
	}
	return found
}

// last returns the last child with one of the names.
func (n *node) last(names ...string) *node {
	if found := n.all(names...); len(found) > 0 {
		return found[len(found)-1]
	}
	return nil
}

// firstChild returns the first child with the name, and marks it as used. It is for the
// statements whose repetitions keepalived ignores.
func (n *node) first(name string) *node {
	for _, child := range n.children {
		if child.name == name {
			child.used = true
			return child
		}
	}
	return nil
}

// findInherited returns the last statement with one of the names in n, or else in the nearest
// enclosing block that has one. It does not search the top level.
func (n *node) inherited(names ...string) (innermost *node) {
	for ; n.parent != nil; n = n.parent {
		if found := n.last(names...); innermost == nil {
			innermost = found
		}
	}
	return innermost
}

func (n *node) arg(i int) string {
	if n == nil || i >= len(n.args) {
		return ""
	}
	return n.args[i]
}

// A tree assembles lines into nested statements.
type tree struct {
	*settings.Report
	// openBlock is the innermost open block.
	openBlock *node
}

func (t *tree) addLine(at settings.Place, words []word) {
	var current *node
	for _, w := range words {
		switch siblings := t.openBlock.children; {
		case w == word{text: "{"} && len(siblings) > 0 && !siblings[len(siblings)-1].hasBlock:
			t.openBlock, current = siblings[len(siblings)-1], nil
			t.openBlock.hasBlock = true
		case w == word{text: "}"} && t.openBlock.parent != nil:
			t.openBlock, current = t.openBlock.parent, nil
		case w == word{text: "{"}, w == word{text: "}"}:
			t.Errorf(at, "unexpected %q; check the braces above", w.text)
		case current == nil:
			current = &node{at: at, name: w.text, parent: t.openBlock}
			t.openBlock.children = append(siblings, current)
		default:
			current.args = append(current.args, w.text)
		}
	}
}
