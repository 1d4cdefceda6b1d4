package config

import (
	"bytes"
	"reflect"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// The decoder compares each key with all earlier ones, except those of finished array elements.
// Thousands of named sections, such as [check.NAME], would take quadratic time. They do not depend
// on each other, so they are decoded in batches. Batch 0 is the rest of the file.
const namesPerBatch = 64

// A batchPlan divides a TOML text among batches.
type batchPlan struct {
	// runs has the start of each run of sections with one batch. The text before the first run
	// belongs to batch 0.
	runs        []sectionRun
	batchByName map[string]int
	// isMixed is true if named sections are also written as assignments. Only the whole text then
	// shows whether they conflict.
	isMixed bool
}

type sectionRun struct{ offset, batch int }

func (p *batchPlan) currentBatch() int {
	if len(p.runs) == 0 {
		return 0
	}
	return p.runs[len(p.runs)-1].batch
}

// planSection assigns the section that begins with header to a batch.
func (s *keyScanner) planSection(root *scannedKey, header *unstable.Node) {
	parts, batch := header.Key(), 0
	parts.Next()
	offset, first := parts.Node().Raw.Offset, strings.ToLower(string(parts.Node().Data))
	if root.goType.Kind() == reflect.Struct && parts.Next() {
		if t := s.fieldsOf(root.goType)[first]; t != nil && t.Kind() == reflect.Map {
			name := first + "." + string(parts.Node().Data)
			if s.batchByName[name] == 0 {
				s.batchByName[name] = 1 + len(s.batchByName)/namesPerBatch
			}
			batch = s.batchByName[name]
		}
	}
	if batch != s.currentBatch() {
		s.runs = append(s.runs, sectionRun{bytes.LastIndexByte(s.parser.Data()[:offset], '\n') + 1, batch})
	}
}

// decode decodes text, which may end before the planned text does. With an error it returns the text
// to which the error's position refers. That has the same line numbers.
func (p *batchPlan) decode(text []byte, v any) ([]byte, error) {
	decode := func(b []byte) error { return toml.NewDecoder(bytes.NewReader(b)).DisallowUnknownFields().Decode(v) }
	if p.isMixed || len(p.batchByName) <= namesPerBatch || len(text) == 0 {
		return text, decode(text)
	}
	batches := make([][]byte, 2+len(p.batchByName)/namesPerBatch)
	p.forEachRun(text, func(batch int, run []byte) { batches[batch] = append(batches[batch], run...) })
	for i, b := range batches {
		if decode(b) == nil {
			continue
		}
		var padded []byte
		p.forEachRun(text, func(batch int, run []byte) {
			if batch != i {
				run = bytes.Repeat([]byte("\n"), bytes.Count(run, []byte("\n")))
			}
			padded = append(padded, run...)
		})
		return padded, decode(padded)
	}
	return text, nil
}

func (p *batchPlan) forEachRun(text []byte, f func(batch int, run []byte)) {
	var current sectionRun
	for _, next := range p.runs {
		f(current.batch, text[current.offset:next.offset])
		current = next
	}
	f(current.batch, text[current.offset:])
}
