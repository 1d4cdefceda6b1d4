package keepalived

import (
	"slices"

	"saru/internal/checkd/settings"
	"saru/internal/keywords"
)

var (
	openingBrace = word{text: "{"}
	closingBrace = word{text: "}"}
)

func isBrace(w word) bool { return w == openingBrace || w == closingBrace }

// parseFile returns the statements of a file and its includes, or nil if they exceed the limits.
//
// keepalived reads one statement from each line, knows from the keyword whether a block follows,
// and only warns of a wrong brace. If the braces balance, the file is read as it is written, with
// a remark wherever keepalived reads it otherwise. If they do not, only keepalived's way of
// reading says what the file means.
func parseFile(name string, text []byte, id string, files Files, report *settings.Report) *statement {
	for _, followsKeepalived := range []bool{false, true} {
		root := new(statement)
		t := &treeBuilder{Report: report, openBlock: root}
		t.followsKeepalived = followsKeepalived
		p := preprocessor{treeBuilder: t, configID: id, files: files, parameters: map[string]string{"_INSTANCE": id}}
		if p.processFile(name, text, 0); p.HasExceededLimit() {
			break
		}
		if t.openBlock != root {
			report.MarkIncomplete(t.openBlock.at, `%s lacks its "}"`, t.openBlock.name)
		}
		if !followsKeepalived && (t.isUnbalanced || t.openBlock != root) {
			continue
		}
		if t.openBlock != root {
			report.Remarkf(t.openBlock.at, `%s lacks its "}" and ends with the file, as in keepalived; check that the file is complete`, t.openBlock.name)
		}
		for _, at := range t.misreadLines {
			report.Remarkf(at, "this line is read as it is written, but keepalived misreads its braces, so compare the result with what ran")
		}
		return root
	}
	return nil
}

// braceState is what a treeBuilder knows about the braces so far.
type braceState struct {
	followsKeepalived bool
	isUnbalanced      bool
	// awaitsBrace is true if the open block's "{" was not on its first line.
	awaitsBrace bool
	// misreadLines are those that were read as written, and that keepalived reads otherwise.
	misreadLines []settings.FileLine
}

func (t *treeBuilder) readLine(at settings.FileLine, words []word) {
	switch {
	case len(words) == 0 || !t.countWords(at, len(words)):
	case t.followsKeepalived:
		t.addLineAsKeepalived(at, joinTouchingBraces(words))
	default:
		if !t.isReadAlike(words) {
			t.misreadLines = append(t.misreadLines, at)
		}
		t.addLine(at, words)
	}
}

// isReadAlike reports whether keepalived sees all braces of a line.
func (t *treeBuilder) isReadAlike(words []word) bool {
	// A brace behind these names only becomes part of the name.
	isNamed := words[0].text == "vrrp_instance" || words[0].text == "vrrp_sync_group"
	if slices.ContainsFunc(words, func(w word) bool { return w.touchesBrace }) && !isNamed {
		return false
	}
	// The values of a list may share the lines of its braces.
	previous := t.openBlock.children
	switch brace := slices.Index(words, openingBrace); {
	case len(words) == 1:
		return true
	case t.openBlock.isList():
	case brace == 0 && len(previous) > 0 && previous[len(previous)-1].isList(), brace > 0 && t.openBlock.shapeOf(words[0].text) == keywords.List:
		words = words[brace+1:]
	default:
		return !slices.ContainsFunc(trimLast(words, openingBrace), isBrace)
	}
	return !slices.ContainsFunc(trimLast(words, closingBrace), isBrace)
}

// addLineAsKeepalived follows process_stream and alloc_value_block in keepalived's parser.
func (t *treeBuilder) addLineAsKeepalived(at settings.FileLine, words []word) {
	if t.awaitsBrace {
		if t.awaitsBrace = false; words[0] != openingBrace {
			t.Remarkf(t.openBlock.at, `%s lacks its "{"; the following lines are its content, as in keepalived`, t.openBlock.name)
		} else if words = words[1:]; !t.openBlock.isList() {
			return
		}
	}
	if t.openBlock.isList() {
		t.addValues(at, words)
		return
	}
	switch {
	case words[0] == closingBrace && t.openBlock.parent != nil:
		t.addLine(at, words[:1])
		words = words[1:]
	case isBrace(words[0]):
		t.Remarkf(at, "this %q belongs to no block and is ignored, as in keepalived; check the braces above", words[0].text)
		return
	default:
		end := slices.IndexFunc(words, isBrace)
		if end < 0 {
			end = len(words)
		}
		shape := t.openBlock.shapeOf(words[0].text)
		if t.addLine(at, words[:end]); shape == keywords.Line {
			words = trimLast(words[end:], openingBrace)
			break
		}
		t.addLine(at, []word{openingBrace})
		t.awaitsBrace = end == len(words) || words[end] != openingBrace
		if !t.awaitsBrace {
			end++
		}
		if words = words[end:]; shape == keywords.List && !t.awaitsBrace {
			t.addValues(at, words)
			return
		}
	}
	if len(words) > 0 {
		t.Remarkf(at, "the text from %q on is ignored, as in keepalived; give each brace and statement a line of its own", words[0].text)
	}
}

// addValues adds a line of a list, which only a "}" at the line's end closes.
func (t *treeBuilder) addValues(at settings.FileLine, words []word) {
	values := trimLast(words, closingBrace)
	t.addLine(at, slices.DeleteFunc(slices.Clone(values), isBrace))
	t.addLine(at, words[len(values):])
}

func trimLast(words []word, last word) []word {
	if len(words) > 0 && words[len(words)-1] == last {
		return words[:len(words)-1]
	}
	return words
}

// joinTouchingBraces makes one word of "TCP_CHECK{", as keepalived does.
func joinTouchingBraces(words []word) (joined []word) {
	for i := 0; i < len(words); i++ {
		w := words[i]
		if w.touchesBrace {
			w, i = word{text: w.text + "{"}, i+1
		}
		joined = append(joined, w)
	}
	return joined
}
