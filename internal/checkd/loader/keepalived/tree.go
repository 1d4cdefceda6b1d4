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
	block    bool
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

// get returns the last child with one of the names.
func (n *node) get(names ...string) *node {
	if found := n.all(names...); len(found) > 0 {
		return found[len(found)-1]
	}
	return nil
}

// first is get for the statements whose repetitions keepalived ignores.
func (n *node) first(name string) *node {
	for _, child := range n.children {
		if child.name == name {
			child.used = true
			return child
		}
	}
	return nil
}

// inherit is get in the innermost block that has the statement, short of the top level.
func (n *node) inherit(names ...string) (innermost *node) {
	for ; n.parent != nil; n = n.parent {
		if found := n.get(names...); innermost == nil {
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
	open *node // the innermost open block
}

func (t *tree) add(at settings.Place, words []word) {
	var current *node
	for _, w := range words {
		switch siblings := t.open.children; {
		case w == word{text: "{"} && len(siblings) > 0 && !siblings[len(siblings)-1].block:
			t.open, current = siblings[len(siblings)-1], nil
			t.open.block = true
		case w == word{text: "}"} && t.open.parent != nil:
			t.open, current = t.open.parent, nil
		case w == word{text: "{"}, w == word{text: "}"}:
			t.Errorf(at, "unexpected %q; check the braces above", w.text)
		case current == nil:
			current = &node{at: at, name: w.text, parent: t.open}
			t.open.children = append(siblings, current)
		default:
			current.args = append(current.args, w.text)
		}
	}
}
