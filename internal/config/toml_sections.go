package config

import (
	"bytes"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"
)

// A section is a table of a TOML text, with the places of its keys. It may be written with a header,
// with dotted keys, or in braces.
type section struct {
	// path has the names from the top, in lower case and joined by dots.
	path string
	// values has the keys' values, by their names in lower case.
	values map[string]placedValue
	// children has the sections below this one. Of an array it has the last element.
	children map[string]*section
	// first is where the first key of values begins. A new key goes before it.
	first keyPlace
}

// A placedValue is the text of a string, number or boolean, and its place with any quotes. An array
// has neither.
type placedValue struct {
	text       string
	start, end int
}

// A keyPlace says how to write a further key of a section at offset.
type keyPlace struct {
	offset int
	// prefix is the part of a dotted key that names the section, and separator ends the assignment.
	prefix, separator string
}

func (s *section) has(key string) bool {
	_, isValue := s.values[key]
	return isValue || s.children[key] != nil
}

// lookUp returns the text of a key, which may be dotted, or "".
func (s *section) lookUp(key string) string {
	name, rest, isDotted := strings.Cut(key, ".")
	if child := s.children[name]; isDotted && child != nil {
		return child.lookUp(rest)
	}
	return s.values[key].text
}

// planAssignment returns the edit that gives a key a value. It reports false for a section without
// keys, for an array, and for a string of several lines.
func (s *section) planAssignment(key, value string) (_ edit, ok bool) {
	if old, has := s.values[key]; has {
		return edit{start: old.start, end: old.end, text: value}, old.end > 0
	}
	at := s.first
	return edit{start: at.offset, end: at.offset, text: at.prefix + key + " = " + value + at.separator}, len(s.values) > 0
}

// A sectionFinder collects the sections of a text in one pass.
type sectionFinder struct {
	text []byte
	all  []*section
}

// findSections returns the sections of a text. It returns none if the text is no valid TOML, or
// cannot have a section of the rules.
func findSections(text []byte, rules []rule) []*section {
	lower := bytes.ToLower(text)
	mayHaveSection := func(r rule) bool {
		top, _, _ := strings.Cut(r.section, ".")
		return bytes.Contains(lower, []byte(top))
	}
	if !slices.ContainsFunc(rules, mayHaveSection) || !IsWithinLimits(text) {
		return nil
	}
	var parser unstable.Parser
	parser.Reset(text)
	root := new(section)
	f := sectionFinder{text: text, all: []*section{root}}
	for current := root; parser.NextExpression(); {
		n := parser.Expression()
		if n.Kind == unstable.KeyValue {
			f.addAssignment(current, n, "\n")
			continue
		}
		parent, name, _ := f.followKey(root, n)
		if n.Kind == unstable.ArrayTable {
			delete(parent.children, name)
		}
		current = f.findOrAddChild(parent, name)
	}
	if parser.Error() != nil {
		return nil
	}
	return f.all
}

// followKey returns the section that has the last part of n's key, and that part.
func (f *sectionFinder) followKey(s *section, n *unstable.Node) (_ *section, name string, at keyPlace) {
	parts := n.Key()
	parts.Next()
	at.offset = int(parts.Node().Raw.Offset)
	for ; !parts.IsLast(); parts.Next() {
		s = f.findOrAddChild(s, strings.ToLower(string(parts.Node().Data)))
	}
	at.prefix = string(f.text[at.offset:parts.Node().Raw.Offset])
	return s, strings.ToLower(string(parts.Node().Data)), at
}

func (f *sectionFinder) findOrAddChild(parent *section, name string) *section {
	if parent.children == nil {
		parent.children = map[string]*section{}
	}
	if parent.children[name] == nil {
		parent.children[name] = &section{path: strings.TrimPrefix(parent.path+"."+name, ".")}
		f.all = append(f.all, parent.children[name])
	}
	return parent.children[name]
}

func (f *sectionFinder) addAssignment(from *section, n *unstable.Node, separator string) {
	s, name, at := f.followKey(from, n)
	if s.values == nil {
		at.separator = separator
		s.first = at
		s.values = map[string]placedValue{}
	}
	s.values[name] = placedValue{}
	f.addValue(s, name, n.Value())
}

func (f *sectionFinder) addValue(s *section, name string, value *unstable.Node) {
	switch value.Kind {
	case unstable.Array:
		for elements := value.Children(); elements.Next(); {
			if elements.Node().Kind == unstable.InlineTable {
				f.addValue(s, name, elements.Node())
			}
		}
	case unstable.InlineTable:
		delete(s.children, name)
		child := f.findOrAddChild(s, name)
		for inner := value.Children(); inner.Next(); {
			f.addAssignment(child, inner.Node(), ", ")
		}
	default:
		v := placedValue{text: string(value.Data)}
		start, end := int(value.Raw.Offset), int(value.Raw.Offset+value.Raw.Length)
		if !bytes.Contains(f.text[start:end], []byte("\n")) {
			v.start, v.end = start, end
		}
		s.values[name] = v
	}
}
