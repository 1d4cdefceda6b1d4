package config

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// A rule gives a key its value in today's spelling, where a stored file has an earlier one.
type rule struct {
	// section is the header without its brackets, as in "share" or "share.inside".
	section, key string
	// applies is asked for each such section.
	applies func(*section) bool
	// value returns TOML on one line. It replaces the key's value, or the key is added.
	value func(*section) string
	// reason completes "because".
	reason string
}

// A Migration is a configuration in today's spelling.
type Migration struct {
	Text []byte
	// Notes has a sentence for each change.
	Notes []string
	// addedLines has the numbers of the lines of Text that the file lacks, in ascending order.
	addedLines []int
}

// Migrate returns what a stored file of any daemon and any release means today. Parse and Peek begin
// with it, so no other code knows an old spelling. The file itself stays as it is, which keeps a
// rollback possible. A text that is no valid TOML is only normalized.
func Migrate(text []byte) Migration { return applyRules(NormalizeText(text), migrationRules) }

// An edit replaces the bytes from start up to end.
type edit struct {
	start, end int
	text, note string
}

func applyRules(text []byte, rules []rule) Migration {
	var edits []edit
	for _, s := range findSections(text, rules) {
		for _, r := range rules {
			if r.section != s.path || !r.applies(s) {
				continue
			}
			value := r.value(s)
			if e, ok := s.planAssignment(r.key, value); ok {
				e.note = fmt.Sprintf("%s.%s is read as %s, because %s; write that into the file", r.section, r.key, value, r.reason)
				edits = append(edits, e)
			}
		}
	}
	if len(edits) == 0 {
		return Migration{Text: text}
	}
	slices.SortStableFunc(edits, func(a, b edit) int { return cmp.Compare(a.start, b.start) })
	var m Migration
	copied, line := 0, 1
	for _, e := range edits {
		unchanged := text[copied:e.start]
		line += bytes.Count(unchanged, []byte("\n"))
		m.Text = append(append(m.Text, unchanged...), e.text...)
		m.Notes = append(m.Notes, fmt.Sprintf("line %d: %s", line, e.note))
		if strings.HasSuffix(e.text, "\n") {
			m.addedLines = append(m.addedLines, line+len(m.addedLines))
		}
		copied = e.end
	}
	m.Text = append(m.Text, text[copied:]...)
	return m
}

// findFileLine returns the file's number for a line of Text.
func (m Migration) findFileLine(line int) int {
	addedAbove, _ := slices.BinarySearch(m.addedLines, line)
	return line - addedAbove
}
