// Package hexbytes reads the bytes that a configuration gives in hexadecimal digits.
// Spaces may stand between the bytes. Errors do not quote the digits, which may be secret.
package hexbytes

import (
	"encoding/hex"
	"errors"
	"strings"
)

// Parse returns the bytes of a text such as "10 0c 0004".
func Parse(digits string) ([]byte, error) {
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

// A Prefix is the expected beginning of some data.
type Prefix struct{ value, mask []byte }

// ParsePrefix is like Parse, but the letter x stands for any digit.
func ParsePrefix(digits string) (p Prefix, err error) {
	digits = strings.ToLower(digits)
	if p.value, err = Parse(strings.ReplaceAll(digits, "x", "0")); err != nil {
		return Prefix{}, err
	}
	p.mask, err = Parse(strings.Map(func(c rune) rune {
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
func (p Prefix) Len() int { return len(p.value) }

// Contradicts reports whether data differs from the prefix in a byte that both have. Data that
// is merely too short does not contradict it.
func (p Prefix) Contradicts(data []byte) bool {
	for i := range min(len(data), len(p.value)) {
		if data[i]&p.mask[i] != p.value[i] {
			return true
		}
	}
	return false
}
