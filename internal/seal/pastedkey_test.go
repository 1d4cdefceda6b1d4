package seal

import (
	"strings"
	"testing"
)

func TestKeyInPlaceOfItsFileIsNotQuoted(t *testing.T) {
	key := NewKey()
	if _, err := LoadKeyring(key); err == nil || strings.Contains(err.Error(), key) {
		t.Error(err)
	}
}
