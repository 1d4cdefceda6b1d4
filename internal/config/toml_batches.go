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

// allBatches stands for the header of a map, such as [check]. Its assignments need it in each batch.
const allBatches = -1

// A batchPlan divides a TOML text among batches.
type batchPlan struct {
	// runs has the start of each run of statements with one batch. The text before the first run
	// belongs to batch 0.
	runs           []statementRun
	sectionsByName map[[2]string]*plannedSection
	// current is the section of the statement that is scanned. rest stands for all that is in no
	// named section.
	current *plannedSection
	rest    plannedSection

	// hasMapHeader has the maps whose own header was seen.
	hasMapHeader map[string]bool
	// openMap is the map whose own header was the last one, or "".
	openMap       string
	isBelowHeader bool
	// isMixed is true if a map is assigned as a whole. Only the whole text then shows whether
	// other statements conflict with that.
	isMixed bool
}

// A plannedSection is a named section, in whatever way it is written.
type plannedSection struct {
	batch int
	// keyCount counts the keys through which the decoder searches for each further one.
	keyCount int
}

type statementRun struct{ offset, batch int }

// planStatement assigns a header or an assignment to a batch.
func (s *keyScanner) planStatement(root *scannedKey, n *unstable.Node) {
	parts, mapName := n.Key(), ""
	if n.Kind != unstable.KeyValue {
		s.openMap, s.isBelowHeader = "", true
	} else if s.isBelowHeader && s.openMap == "" {
		// The assignment stays with its header.
		return
	}
	parts.Next()
	offset, hasName := parts.Node().Raw.Offset, true
	mapName = s.openMap
	if mapName == "" && root.goType.Kind() == reflect.Struct {
		first := strings.ToLower(string(parts.Node().Data))
		if t := s.fieldsOf(root.goType)[first]; t != nil && t.Kind() == reflect.Map {
			mapName, hasName = first, parts.Next()
		}
	}
	s.current = &s.rest
	batch := 0
	switch {
	case mapName == "" || s.isMixed:
	case hasName:
		name := [2]string{mapName, string(parts.Node().Data)}
		if s.sectionsByName[name] == nil {
			s.sectionsByName[name] = &plannedSection{batch: 1 + len(s.sectionsByName)/namesPerBatch}
		}
		s.current = s.sectionsByName[name]
		batch = s.current.batch
	case n.Kind == unstable.Table && !s.hasMapHeader[mapName]:
		s.hasMapHeader[mapName] = true
		s.openMap = mapName
		batch = allBatches
	case n.Kind == unstable.KeyValue:
		s.isMixed = true
	}
	if len(s.runs) == 0 || batch != s.runs[len(s.runs)-1].batch || batch == allBatches {
		s.runs = append(s.runs, statementRun{bytes.LastIndexByte(s.parser.Data()[:offset], '\n') + 1, batch})
	}
}

// decode decodes text, which may end before the planned text does. With an error it returns the text
// to which the error's position refers. That has the same line numbers.
func (p *batchPlan) decode(text []byte, v any) ([]byte, error) {
	decode := func(b []byte) error { return toml.NewDecoder(bytes.NewReader(b)).DisallowUnknownFields().Decode(v) }
	if p.isMixed || len(p.sectionsByName) <= namesPerBatch || len(text) == 0 {
		return text, decode(text)
	}
	batches := make([][]byte, 2+len(p.sectionsByName)/namesPerBatch)
	p.forEachRun(text, func(batch int, run []byte) {
		if batch != allBatches {
			batches[batch] = append(batches[batch], run...)
			return
		}
		// Spaces and comments may be huge, so only batch 0 gets them. A map's name has no "]".
		header, _, _ := bytes.Cut(run, []byte("]"))
		header = append(bytes.Join(bytes.Fields(header), nil), "]\n"...)
		batches[0] = append(batches[0], run...)
		for i := 1; i < len(batches); i++ {
			batches[i] = append(batches[i], header...)
		}
	})
	for i, b := range batches {
		if decode(b) == nil {
			continue
		}
		var padded []byte
		p.forEachRun(text, func(batch int, run []byte) {
			if batch != i && batch != allBatches {
				run = bytes.Repeat([]byte("\n"), bytes.Count(run, []byte("\n")))
			}
			padded = append(padded, run...)
		})
		return padded, decode(padded)
	}
	return text, nil
}

func (p *batchPlan) forEachRun(text []byte, f func(batch int, run []byte)) {
	var current statementRun
	for _, next := range p.runs {
		f(current.batch, text[current.offset:next.offset])
		current = next
	}
	f(current.batch, text[current.offset:])
}
