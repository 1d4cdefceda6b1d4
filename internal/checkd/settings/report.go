package settings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"saru/internal/config"
	"saru/internal/printable"
)

// A FileLine is a line of a file, or with line 0 the whole file.
type FileLine struct {
	File string
	Line int
}

func (p FileLine) String() string {
	if p.Line == 0 {
		return p.File
	}
	return fmt.Sprintf("%s:%d", p.File, p.Line)
}

// A SectionOrigin records where a section and its values were written.
type SectionOrigin struct {
	Start      FileLine
	linesByKey map[string][]FileLine
}

// RecordKeyLine adds the place of a key's value, or of the next element of its list.
func (o *SectionOrigin) RecordKeyLine(key string, at FileLine) {
	if o.linesByKey == nil {
		o.linesByKey = map[string][]FileLine{}
	}
	o.linesByKey[key] = append(o.linesByKey[key], at)
}

// KeyLine returns the place of a key, or else that of the section.
func (o *SectionOrigin) KeyLine(key string) FileLine { return o.elementLine(key, 0) }

func (o *SectionOrigin) elementLine(key string, i int) FileLine {
	if all := o.linesByKey[key]; len(all) > 0 {
		return all[min(i, len(all)-1)]
	}
	return o.Start
}

// A Report collects the errors and remarks on a configuration. The zero value is ready.
type Report struct{ errors, remarks messageSet }

// Errorf records a reason to refuse the configuration.
func (r *Report) Errorf(at FileLine, format string, args ...any) {
	r.errors.add(at, fmt.Sprintf(format, args...))
}

// Remarkf records something that was left out, changed or guessed.
func (r *Report) Remarkf(at FileLine, format string, args ...any) {
	r.remarks.add(at, fmt.Sprintf(format, args...))
}

// Remarks returns the remarks in the order of the file, one line each.
func (r *Report) Remarks() []string { return r.remarks.lines() }

// Err returns the first errors as bad input, one line each, or nil.
func (r *Report) Err() error {
	const most = 20
	lines := r.errors.lines()
	if len(lines) == 0 {
		return nil
	}
	if len(lines) > most {
		lines = append(lines[:most], fmt.Sprintf("and %d more errors", len(lines)-most))
	}
	return config.Invalidf("%s", strings.Join(lines, "\n"))
}

// A messageSet has the places of each message. Generated files repeat a mistake hundreds of
// times.
type messageSet map[string][]FileLine

func (n *messageSet) add(at FileLine, text string) {
	if *n == nil {
		*n = messageSet{}
	}
	(*n)[text] = append((*n)[text], at)
}

func (n messageSet) lines() []string {
	order := func(a, b FileLine) int { return cmp.Or(cmp.Compare(a.File, b.File), a.Line-b.Line) }
	var lines []string
	for text, places := range n {
		slices.SortFunc(places, order)
		n[text] = slices.Compact(places)
		lines = append(lines, text)
	}
	slices.SortFunc(lines, func(a, b string) int { return cmp.Or(order(n[a][0], n[b][0]), cmp.Compare(a, b)) })
	for i, text := range lines {
		lines[i] = printable.Line(fmt.Sprintf("%v: %s", n[text][0], text), '?')
		if count := len(n[text]); count > 1 {
			lines[i] += fmt.Sprintf(" (on %d lines)", count)
		}
	}
	return lines
}
