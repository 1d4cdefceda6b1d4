// Package printable makes text from servers, peers and files safe for terminals, logs
// and mail headers.
package printable

import (
	"strings"
	"unicode"
)

// Line returns text as one line of valid UTF-8, with the substitute in place of each
// character that cannot be printed. It does not allocate if nothing has to change.
func Line(text string, substitute rune) string {
	return strings.Map(func(c rune) rune {
		if unicode.IsPrint(c) {
			return c
		}
		return substitute
	}, text)
}
