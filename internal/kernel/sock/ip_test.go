package sock

import "testing"

func TestChecksumIsThatOfRFC1071(t *testing.T) {
	// This is the example of the RFC's section 3, whose sum is 0xddf2.
	data := []byte{0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7}
	for name, c := range map[string]struct{ got, want uint16 }{
		"whole":            {Checksum(0, data), 0x220d},
		"in parts":         {Checksum(1, data[2:4], nil, data[4:]), 0x220d},
		"odd length":       {Checksum(0xf7, data[:7]), 0x220d},
		"with its sum":     {Checksum(0, data, []byte{0x22, 0x0d}), 0},
		"carry of a carry": {Checksum(0x1ffff), 0xfffe},
	} {
		if c.got != c.want {
			t.Errorf("%s: %#x, want %#x", name, c.got, c.want)
		}
	}
}
