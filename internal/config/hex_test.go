package config

import (
	"bytes"
	"fmt"
	"testing"
)

func TestPrefixMatchesDataWithWildcardDigits(t *testing.T) {
	p, err := ParseHexPrefix(" 2X x0\nAbcd ")
	if err != nil || p.Len() != 4 {
		t.Fatal(p, err)
	}
	for data, want := range map[string]bool{"": false, "\x2f": false, "\x21\xf0\xab\xcd!": false, "\x3f": true, "\x20\x01": true, "\x20\x00\xab\xcc": true} {
		if p.Contradicts([]byte(data)) != want {
			t.Errorf("%x: want %t", data, want)
		}
	}
	for _, digits := range []string{" ", "a", "a b", "0g", "\\x0a"} {
		if _, err := ParseHexPrefix(digits); err == nil {
			t.Errorf("accepted %q", digits)
		}
	}
}

func FuzzParseHex(f *testing.F) {
	f.Add("0d 0A", []byte("\r\n"))
	f.Add("xX 1x", []byte{})
	f.Fuzz(func(t *testing.T, digits string, data []byte) {
		if again, err := ParseHex(fmt.Sprintf("% x", data)); err != nil || !bytes.Equal(again, data) {
			t.Errorf("%x gives %x, %v", data, again, err)
		}
		p, prefixErr := ParseHexPrefix(digits)
		if prefixErr == nil {
			p.Contradicts(data)
		}
		if exact, err := ParseHex(digits); err == nil && (prefixErr != nil || p.Len() != len(exact) || p.Contradicts(exact)) {
			t.Errorf("%q does not match itself", digits)
		}
	})
}
