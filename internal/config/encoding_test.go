package config

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
)

// asUTF16 encodes text as editors do that call the encoding "Unicode".
func asUTF16(text string, order binary.AppendByteOrder) string {
	var b []byte
	for _, u := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, u)
	}
	return string(b)
}

func TestParseAcceptsAnyEncodingAndLineEnding(t *testing.T) {
	const text = "# für alle\n[timing]\nlease = \"150ms\"\n[share]\nbuckets = 256\n"
	for name, saved := range map[string]string{
		"UTF-8":                   text,
		"byte order mark":         "\ufeff" + text,
		"UTF-16, little":          asUTF16("\ufeff"+text, binary.LittleEndian),
		"UTF-16, big":             asUTF16("\ufeff"+text, binary.BigEndian),
		"UTF-16, little, no mark": asUTF16(text, binary.LittleEndian),
		"UTF-16, big, no mark":    asUTF16(text, binary.BigEndian),
		"Windows":                 strings.ReplaceAll(text, "\n", "\r\n"),
		"old Macintosh":           strings.ReplaceAll(text, "\n", "\r"),
		"no last line end":        strings.TrimSpace(text),
	} {
		var s sampleConfig
		if err := Parse("saru.toml", saved, &s); err != nil || s.Timing.Lease.Std() != 150*time.Millisecond || s.Share.Buckets != 256 {
			t.Errorf("%s: %+v, %v", name, s, err)
		}
	}
}
