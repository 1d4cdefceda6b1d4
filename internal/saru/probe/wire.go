package probe

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
)

// A report travels as text, for there is little room: three letters, and then seven
// for each director, as in "2tw3fa9c1s0b77d2x".
//
//	0, 1, 2   the Reach
//	t or -    whether a Touch was answered
//	w or o    whether it has its whole share, or is Out
//	3fa9c1    a director: the start of the SHA-256 of its name
//	s         the View of it
//
// What comes after that, and letters that are not known, are for later versions.
const (
	headSize = 3
	idSize   = 6
	viewSize = idSize + 1
)

// letters are the views as they travel.
var letters = map[View]byte{Serves: 's', Doubtful: 'd', Unclear: 'u', Unserved: 'n', Refuses: 'r', Silent: 'x'}

func idOf(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:idSize/2])
}

// Text returns the report as it travels.
func (r Report) Text() string {
	b := []byte{'0' + byte(r.Reach), '-', 'w'}
	if r.Touched {
		b[1] = 't'
	}
	if r.Out {
		b[2] = 'o'
	}
	for _, name := range slices.Sorted(maps.Keys(r.Views)) {
		if l, known := letters[r.Views[name]]; known {
			b = append(append(b, idOf(name)...), l)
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
	r = Report{Views: map[string]View{}, Touched: text[1] == 't', Out: text[2] == 'o'}
	if reach := Reach(text[0] - '0'); reach <= HearsOthers {
		r.Reach = reach
	}
	for text = text[headSize:]; len(text) >= viewSize; text = text[viewSize:] {
		i := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(text, idOf(name)) })
		if i < 0 {
			continue
		}
		for v, l := range letters {
			if l == text[idSize] {
				r.Views[names[i]] = v
			}
		}
	}
	return r, true
}
