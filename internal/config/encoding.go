package config

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
)

// NormalizeText converts a file to UTF-8 with line feeds. It accepts a byte order mark, UTF-16
// and carriage returns. The result may share its memory with b.
func NormalizeText(b []byte) []byte {
	if order := detectUTF16ByteOrder(b); order != nil {
		units := make([]uint16, len(b)/2)
		for i := range units {
			units[i] = order.Uint16(b[2*i:])
		}
		b = []byte(string(utf16.Decode(units)))
	}
	b = bytes.TrimPrefix(b, []byte("\ufeff"))
	if bytes.IndexByte(b, '\r') < 0 {
		return b
	}
	b = bytes.ReplaceAll(b, []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(b, []byte("\r"), []byte("\n"))
}

// detectUTF16ByteOrder returns the byte order of UTF-16, or nil for another encoding. Without a
// byte order mark it assumes that the first character is ASCII.
func detectUTF16ByteOrder(b []byte) binary.ByteOrder {
	switch {
	case len(b) < 2:
	case b[0] == 0xff && b[1] == 0xfe, b[0] != 0 && b[1] == 0:
		return binary.LittleEndian
	case b[0] == 0xfe && b[1] == 0xff, b[0] == 0 && b[1] != 0:
		return binary.BigEndian
	}
	return nil
}
