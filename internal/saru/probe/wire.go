package probe

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
)

// A report is encoded as short text, because gossip has little room. It has three characters,
// and then seven for each director, as in "2tw3fa9c1s0b77d2x".
//
//	0, 1, 2   the Reach
//	t or -    whether an ACK probe was answered
//	w or o    whether the sender has its whole share, or a reduced one
//	3fa9c1    a director: the start of the SHA-256 of its name
//	s         the sender's View of that director
//
// Further characters, and unknown letters, are reserved for later versions.
const (
	headSize = 3
	idSize   = 6
	viewSize = idSize + 1
)

// viewLetters has the encoding of each view.
var viewLetters = map[View]byte{Serving: 's', Doubtful: 'd', Unclear: 'u', NoRealServer: 'n', Refusing: 'r', Silent: 'x'}

func shortID(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:idSize/2])
}

// Text encodes the report.
func (r Report) Text() string {
	b := []byte{'0' + byte(r.Reach), '-', 'w'}
	if r.ACKAnswered {
		b[1] = 't'
	}
	if r.ShareReduced {
		b[2] = 'o'
	}
	for _, name := range slices.Sorted(maps.Keys(r.Views)) {
		if l, known := viewLetters[r.Views[name]]; known {
			b = append(append(b, shortID(name)...), l)
		}
	}
	return string(b)
}

// ParseReport decodes the result of Text. It skips directors that are not in names. ok
// is false for malformed text.
func ParseReport(text string, names []string) (r Report, ok bool) {
	if len(text) < headSize {
		return r, false
	}
	r = Report{Views: map[string]View{}, ACKAnswered: text[1] == 't', ShareReduced: text[2] == 'o'}
	if reach := Reach(text[0] - '0'); reach <= HearsOthers {
		r.Reach = reach
	}
	for text = text[headSize:]; len(text) >= viewSize; text = text[viewSize:] {
		i := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(text, shortID(name)) })
		if i < 0 {
			continue
		}
		for v, l := range viewLetters {
			if l == text[idSize] {
				r.Views[names[i]] = v
			}
		}
	}
	return r, true
}
