package config

import (
	"encoding/hex"
	"errors"
	"strings"
)

// ParseHex returns the bytes of a text such as "10 0c 0004". Its error does not quote the
// digits, which may be secret.
func ParseHex(digits string) ([]byte, error) {
	var all []byte
	groups := strings.Fields(digits)
	for _, group := range groups {
		var err error
		if all, err = hex.AppendDecode(all, []byte(group)); err != nil {
			return nil, errInvalidHexDigits
		}
	}
	if digits != "" && len(groups) == 0 {
		return nil, errInvalidHexDigits
	}
	return all, nil
}

var errInvalidHexDigits = errors.New(`use pairs of hexadecimal digits, such as "0d 0a"`)

// A HexPrefix is the expected beginning of some data.
type HexPrefix struct{ value, mask []byte }

// ParseHexPrefix is like ParseHex, but the letter x stands for any digit.
func ParseHexPrefix(digits string) (p HexPrefix, err error) {
	digits = strings.ToLower(digits)
	if p.value, err = ParseHex(strings.ReplaceAll(digits, "x", "0")); err != nil {
		return HexPrefix{}, err
	}
	p.mask, err = ParseHex(strings.Map(func(c rune) rune {
		switch {
		case c == 'x':
			return '0'
		case strings.ContainsRune("0123456789abcdef", c):
			return 'f'
		}
		return c
	}, digits))
	return p, err
}

// Len returns the length of the prefix in bytes.
func (p HexPrefix) Len() int { return len(p.value) }

// Contradicts reports whether data differs from the prefix in a byte that both have. Data that
// is merely too short does not contradict it.
func (p HexPrefix) Contradicts(data []byte) bool {
	for i := range min(len(data), len(p.value)) {
		if data[i]&p.mask[i] != p.value[i] {
			return true
		}
	}
	return false
}
