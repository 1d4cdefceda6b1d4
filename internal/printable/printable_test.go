package printable_test

import (
	"testing"

	"saru/internal/printable"
)

func TestLineReplacesWhatCannotBePrinted(t *testing.T) {
	for text, want := range map[string]string{
		"":                   "",
		"größer als 5 €":     "größer als 5 €",
		"a\r\nSubject: b\tc": "a??Subject: b?c",
		"\x1b[2J\u009b\x00":  "?[2J??",
		"a\u202eb\u2028":     "a?b?",
		"\xff":               "\ufffd",
	} {
		if got := printable.Line(text, '?'); got != want {
			t.Errorf("Line(%q) = %q, want %q", text, got, want)
		}
	}
}
